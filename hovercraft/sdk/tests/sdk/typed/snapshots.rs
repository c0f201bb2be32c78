//! The encoding of derived states, and new versions.

use hovercraft_sdk::service::{Machine as _, Service as _, Snapshot, SnapshotBytes};
use hovercraft_sdk::testing::Harness;
use hovercraft_sdk::typed::*;

use super::Replicas;

fn bytes(mut snapshot: Box<dyn Snapshot>) -> Vec<u8> {
    let mut bytes = Vec::new();
    std::io::copy(&mut hovercraft_sdk::service::SnapshotInput::new(&mut *snapshot), &mut bytes)
        .unwrap();
    bytes
}

fn restored<S: TypedService>(version: u16, state: &[u8]) -> Result<Typed<S>, String> {
    let (mut typed, whole) = (Typed::<S>::default(), [b"\x83\x01", state, b"\xa0"].concat());
    match typed.restore(version, &mut SnapshotBytes::new(whole.clone())) {
        Ok(()) => assert_eq!(bytes(typed.snapshot(version)), whole),
        Err(_) => return Err(typed.restore_error().unwrap().to_owned()),
    }
    Ok(typed)
}

#[derive(Clone, Debug, Default, PartialEq, State)]
struct Shapes {
    zeta: [Option<Shape>; 4],
    r#type: Pair<u8>,
    id: Id,
    new: Since<2, u8>,
    unit: Unit,
}

#[derive(Clone, Debug, Default, PartialEq, State)]
struct Id(u8);

#[derive(Clone, Debug, Default, PartialEq, State)]
struct Pair<T>(T, T);

#[derive(Clone, Debug, Default, PartialEq, State)]
struct Unit;

#[derive(Clone, Debug, PartialEq, State)]
enum Shape {
    Dot,
    Ring(u8),
    Line(u8, u8),
    Rect { w: u8, h: u8 },
}

#[service(name = "shapes", versions = 1..=2)]
impl Shapes {}

/// Snapshots in this form must restore in every later release.
#[test]
fn s1_structs_and_enums_have_their_documented_form() {
    let rest = b"\x64type\x82\x02\x03\x64unit\xa0\x64zeta\x84\x81\x63Dot\x81\xa1\x64Ring\x04\
                 \x81\xa1\x64Line\x82\x05\x06\x81\xa1\x64Rect\xa2\x61h\x08\x61w\x07";
    let zeta =
        [Shape::Dot, Shape::Ring(4), Shape::Line(5, 6), Shape::Rect { w: 7, h: 8 }].map(Some);
    let first = Shapes { zeta, r#type: Pair(2, 3), id: Id(1), new: Since::default(), unit: Unit };
    assert_eq!(*restored::<Shapes>(1, &[&b"\xa4\x62id\x01"[..], rest].concat()).unwrap(), first);
    let second = restored::<Shapes>(2, &[&b"\xa5\x62id\x01\x63new\x09"[..], rest].concat());
    assert_eq!(*second.unwrap().new, 9);
}

#[test]
fn a_snapshot_of_other_types_is_refused_with_the_field() {
    let cases: [(&[u8], &str); 5] = [
        (b"\xa1\x62id\x01", "the snapshot lacks the field `type` of `Shapes`"),
        (b"\xa4\x62id\x01\x64unit", "the snapshot lacks the field `type` of `Shapes`"),
        (b"\xa4\x62id\x01\x63old", "`Shapes` lacks the snapshot's field \"old\""),
        (b"\xa4\x62id\x61x", "Shapes.id: the value is not u8"),
        (
            b"\xa4\x62id\x01\x64type\x82\x02\x03\x64unit\xa0\x64zeta\x84\x81\x64Star",
            "Shapes.zeta: `Shape` has no variant \"Star\"",
        ),
    ];
    for (state, start) in cases {
        let error = restored::<Shapes>(1, state).unwrap_err();
        assert!(error.starts_with(start), "{error}");
    }
}

mod first {
    use super::*;

    #[derive(Clone, Default, State)]
    pub(super) struct Shop {
        stock: Map<u8, Item>,
    }

    #[derive(Clone, Default, State)]
    struct Item {
        price: u8,
        count: u8,
    }

    #[service(name = "shop")]
    impl Shop {
        pub fn add(&mut self, id: u8, price: u8) -> u8 {
            let item = self.stock.entry(id).or_default();
            (item.price, item.count) = (price, item.count + 1);
            item.count
        }
    }
}

#[derive(Clone, Default, State)]
struct Shop {
    value: Since<2, u8>,
    stock: Map<u8, Item>,
}

#[derive(Clone, Default, State)]
struct Item {
    count: u8,
    added_lately: Since<2, u8>,
    price: u8,
}

#[service(name = "shop", versions = 1..=2)]
impl Shop {
    pub fn add(&mut self, context: &mut Context<Self>, id: u8, price: u8) -> u8 {
        let item = self.stock.entry(id).or_default();
        (item.price, item.count) = (price, item.count + 1);
        item.added_lately.get_mut(context).into_iter().for_each(|count| *count += 1);
        self.value.get_mut(context).into_iter().for_each(|value| *value += price);
        item.count
    }

    #[since(2)]
    pub fn report(&self, id: u8) -> (u8, u8) {
        (*self.value, *self.stock[&id].added_lately)
    }

    #[migrate(to = 2)]
    fn add_up(&mut self, context: &mut Context<Self>) {
        let value = self.stock.values().map(|item| item.price * item.count).sum();
        *self.value.get_mut(context).unwrap() = value;
    }

    #[timer]
    fn remind(&mut self, _id: u8) {}
}

#[test]
fn a_pending_timer_needs_its_method_and_its_type_of_key() {
    let restore = |timer: &[u8]| {
        let (mut shop, state) =
            (Typed::<Shop>::default(), b"\x83\x01\xa1\x65stock\xa0\xa1\x00\x48");
        let _ = shop.restore(1, &mut SnapshotBytes::new([state, timer].concat()));
        shop.restore_error().map(str::to_owned)
    };
    assert_eq!(restore(b"\x66remind\x07"), None);
    assert!(
        restore(b"\x66remind\x60").unwrap().contains("\"remind\" is pending: the value is not u8")
    );
    assert!(restore(b"\x66forget\x07").unwrap().ends_with("the service lacks the method"));
}

#[test]
fn v1_a_release_with_new_fields_serves_beside_the_old_one_and_migrates() {
    let releases =
        Harness::with_releases(Runtime::<first::Shop>::default(), Runtime::<Shop>::default, 1);
    let mut shop = Replicas::new(releases, 1);
    for count in 1..=20 {
        assert_eq!(shop.call(ShopRequest::add(7, 3)), Ok(count));
    }
    assert_eq!(shop.call(ShopRequest::report(7)), Err(Error::Rejected(Rejection::UnknownMethod)));
    shop.harness.configure(2, "").unwrap();
    assert_eq!(shop.call(ShopRequest::report(7)), Ok((60, 0)));
    assert_eq!(shop.call(ShopRequest::add(7, 3)), Ok(21));
    assert_eq!(shop.call(ShopRequest::report(7)), Ok((63, 1)));
}

#[test]
fn the_runtime_passes_on_why_a_restore_has_failed() {
    use r2p2::service::events::Event;

    let (mut shapes, mut shop) = (Runtime::<Shapes>::default(), Runtime::<Shop>::default());
    shapes.handle_event(&Default::default(), Event::Configure { version: 1, settings: None });
    assert!(shop.restore(&mut *shapes.snapshot()).is_err());
    let error = shop.machine_info().unwrap().restore_error().unwrap();
    assert!(error.starts_with("`Shop` lacks the snapshot's field \"id\""), "{error}");
}
