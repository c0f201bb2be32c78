//! Why a message does not fit its type.

use core::fmt;

use serde::de;

/// A name from a request is cut to this many characters, so that a client cannot fill replies and logs with it.
const NAME_MAX: usize = 64;
const CAUSE_MAX: usize = 200;

/// It is one pointer, so that a result which has no error moves little.
#[derive(Debug)]
pub(crate) struct Mismatch(Box<Details>);

#[derive(Debug)]
struct Details {
    /// The fields around the value, as in `.order.price`.
    path: String,
    /// The rest of a sentence about the value. Replies have it, so its wording cannot change.
    predicate: String,
    /// Whether the predicate names the innermost field, so that the path omits it.
    names_field: bool,
    /// The message of a `Deserialize` implementation.
    cause: Option<String>,
}

/// A name that a client has sent, in one line.
pub(crate) fn quoted(name: &[u8]) -> String {
    let rest = if name.len() > NAME_MAX { "..." } else { "" };
    format!("`{}{rest}`", name[..name.len().min(NAME_MAX)].escape_ascii())
}

impl Mismatch {
    #[cold]
    fn new(predicate: String) -> Self {
        Self(Box::new(Details { path: String::new(), predicate, names_field: false, cause: None }))
    }

    #[cold]
    pub(super) fn expected(what: &str) -> Self {
        Self::new(format!("is not {what}"))
    }

    #[cold]
    pub(super) fn absent() -> Self {
        Self::new("is missing".to_owned())
    }

    #[cold]
    pub(super) fn too_deep() -> Self {
        Self::new("is nested too deeply".to_owned())
    }

    #[cold]
    pub(super) fn ignored_field(name: &str) -> Self {
        let mut mismatch = <Self as de::Error>::unknown_field(name, &[]);
        mismatch.0.names_field = true;
        mismatch
    }

    /// Notes that the value is inside this field. The entry of a map has no name.
    #[cold]
    pub(super) fn inside(mut self, field: &str) -> Self {
        if !core::mem::take(&mut self.0.names_field) && !field.is_empty() {
            self.0.path.insert_str(0, &format!(".{}", quoted(field.as_bytes()).trim_matches('`')));
        }
        self
    }

    /// The sentence for a reply.
    pub(crate) fn of_argument(&self, name: &str) -> String {
        format!("the argument `{name}{}` {}", self.0.path, self.0.predicate)
    }

    pub(crate) fn cause(&self) -> Option<&str> {
        self.0.cause.as_deref()
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`value{}` {}", self.0.path, self.0.predicate)?;
        self.cause().map_or(Ok(()), |cause| write!(f, ": {cause}"))
    }
}

impl core::error::Error for Mismatch {}

impl de::Error for Mismatch {
    #[cold]
    fn custom<T: fmt::Display>(cause: T) -> Self {
        let mut mismatch = Self::expected("a valid value of its type");
        mismatch.0.cause = Some(cause.to_string().chars().take(CAUSE_MAX).collect());
        mismatch
    }

    fn unknown_variant(variant: &str, _: &'static [&'static str]) -> Self {
        Self::new(format!("has the unknown variant {}", quoted(variant.as_bytes())))
    }

    fn unknown_field(field: &str, _: &'static [&'static str]) -> Self {
        Self::new(format!("has the unknown field {}", quoted(field.as_bytes())))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new(format!("lacks the field `{field}`"))
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::new(format!("has the field `{field}` twice"))
    }
}
