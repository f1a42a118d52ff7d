//! The quotas of a virtual host. Each is stored as a runtime parameter, whose value is a number of bytes.

use crate::ParameterSpec;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quota {
    /// Bounds the estimated memory of the replicated state.
    Memory,
    /// Bounds the bodies and properties in queues and streams. A message counts once for each that holds it.
    StoredBytes,
}

impl Quota {
    /// The component of the parameters.
    pub const COMPONENT: &str = "vhost-quota";

    /// The name of the parameter.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "max-memory",
            Self::StoredBytes => "max-stored-bytes",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Memory, Self::StoredBytes].into_iter().find(|quota| quota.name() == name)
    }

    /// Reads a parameter's name and value. An empty value removes the quota, and yields no number.
    ///
    /// # Errors
    /// If the name is unknown, or the value is not a number of bytes.
    pub fn parse(name: &str, value: &str) -> Result<(Self, Option<u64>), String> {
        let unknown = || format!("there is no quota '{name}'; use max-memory or max-stored-bytes");
        let quota: Self = Self::from_name(name).ok_or_else(unknown)?;
        let bytes: Option<u64> = value.parse::<i64>().ok().and_then(|bytes| bytes.try_into().ok());
        // The value is exported as JSON, which allows no plus sign or leading zero.
        if bytes.map(|bytes| bytes.to_string()).unwrap_or_default() != value {
            return Err(format!("{name} must be a whole number of bytes below 2^63, such as 536870912"));
        }
        Ok((quota, bytes))
    }
}

impl ParameterSpec {
    /// A quota defines no link, and applies whichever log owns it.
    pub fn is_quota(&self) -> bool {
        self.component.as_bytes() == Quota::COMPONENT.as_bytes()
    }
}
