//! One timer, one cancel and two leaders (design HC23c).

use hovercraft_model::timer::explore;

const STATES: usize = 100_000;

#[test]
fn hc23c_a_timer_fires_once_and_never_after_its_cancel() {
    let explored = explore(STATES).unwrap();
    println!("{explored:?}");
    assert!(explored.fired > 0 && explored.cancelled > 0 && explored.two_ticks > 0, "{explored:?}");

    #[cfg(feature = "planted")]
    {
        let found = planted::Bug::CancelledTimerFires.during(|| explore(STATES)).unwrap_err();
        println!("{found}");
        assert!(found.starts_with("the timer fired after its cancel"), "{found}");
    }
}
