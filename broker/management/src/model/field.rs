//! Reads and writes JSON objects without losing what another release has sent or adding what it has left out.

use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// A field of a JSON object. Clients tell an absent field from `null`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Field<T> {
    #[default]
    Absent,
    Null,
    Present(T),
}

/// Declares a struct in which each field is wrapped in a [`Field`], and `rest` holds the undeclared ones.
///
/// It converts into a [`Value`] instead of deriving `Serialize`. Sorting and `columns` need a tree, responses have sorted keys,
/// and the conversion moves a queue's arguments, which can take megabytes, instead of copying them.
macro_rules! view {
    ($(#[$meta:meta])* struct $name:ident { $($(#[doc = $doc:literal])* $field:ident: $type:ty,)* }) => {
        $(#[$meta])*
        #[derive(Default, serde::Deserialize)]
        #[serde(default)]
        pub(crate) struct $name {
            $($(#[doc = $doc])* pub(crate) $field: $crate::model::Field<$type>,)*
            #[serde(flatten)]
            pub(crate) rest: serde_json::Map<String, serde_json::Value>,
        }

        impl From<$name> for serde_json::Value {
            fn from(view: $name) -> Self {
                let mut object = view.rest;
                $(if let Some(value) = view.$field.into_json() {
                    let key: &str = stringify!($field);
                    object.insert(key.strip_prefix("r#").unwrap_or(key).to_owned(), value);
                })*
                Self::Object(object)
            }
        }
    };
}
pub(super) use view;

impl<T> Field<T> {
    /// Absent for `None`.
    pub(crate) fn optional(value: Option<T>) -> Self {
        value.map_or(Self::Absent, Self::Present)
    }

    /// `null` for `None`.
    pub(crate) fn nullable(value: Option<T>) -> Self {
        value.map_or(Self::Null, Self::Present)
    }

    pub(crate) fn as_ref(&self) -> Option<&T> {
        if let Self::Present(value) = self { Some(value) } else { None }
    }

    pub(crate) fn as_mut(&mut self) -> Option<&mut T> {
        if let Self::Present(value) = self { Some(value) } else { None }
    }
}

impl<T: Into<Value>> Field<T> {
    pub(super) fn into_json(self) -> Option<Value> {
        match self {
            Self::Absent => None,
            Self::Null => Some(Value::Null),
            Self::Present(value) => Some(value.into()),
        }
    }
}

impl<T: Copy + Default> Field<T> {
    pub(crate) fn get(self) -> Option<T> {
        self.as_ref().copied()
    }

    pub(crate) fn or_default(self) -> T {
        self.get().unwrap_or_default()
    }
}

impl Field<String> {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Present(text.into())
    }

    /// Empty without a value.
    pub(crate) fn as_str(&self) -> &str {
        self.as_ref().map_or("", String::as_str)
    }
}

impl<T> Field<Vec<T>> {
    /// Empty without a value.
    pub(super) fn as_slice(&self) -> &[T] {
        self.as_ref().map_or(&[], Vec::as_slice)
    }
}

impl<T> From<T> for Field<T> {
    fn from(value: T) -> Self {
        Self::Present(value)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Field<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Option::deserialize(deserializer).map(Self::nullable)
    }
}
