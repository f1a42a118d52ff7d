//! Converts the patterns in commands and definitions between the form that administrators write and the form that is stored.

use understudy_record::{Permission, TopicPermission};

use crate::admin_command::AdminCommand;
use crate::bounds::MAX_TEXT_BYTES;
use crate::definitions::Definitions;
use crate::policy::name_pattern::invalid_policy_pattern;
use crate::policy::pattern::check_new_pattern;
use crate::policy::pcre::PatternKind;
use crate::primary::session::access::{invalid_permission_pattern, with_sample_names};

impl AdminCommand {
    /// Translates an administrator's patterns into the stored syntax. This compiles them, so call it off the core thread.
    ///
    /// # Errors
    /// If a pattern is invalid, or exceeds a limit for new patterns.
    pub fn store_patterns(&mut self) -> Result<(), String> {
        let store = |kind: PatternKind, text: &mut String, invalid: &dyn Fn(&str, &str) -> String| {
            if text.len() > MAX_TEXT_BYTES {
                return Err(format!("a pattern is longer than {MAX_TEXT_BYTES} bytes"));
            }
            let stored = kind.to_stored(text);
            let sample = if kind == PatternKind::Topic { with_sample_names(&stored) } else { stored.clone() };
            check_new_pattern(&sample).map_err(|why| invalid(text, &why))?;
            *text = stored;
            Ok(())
        };
        match self {
            Self::SetPermission { permission: Permission { configure, write, read }, .. } => [configure, write, read]
                .into_iter()
                .try_for_each(|text| store(PatternKind::Name, text, &invalid_permission_pattern)),
            Self::SetTopicPermission { permission: TopicPermission { write, read }, .. } => [write, read]
                .into_iter()
                .try_for_each(|text| store(PatternKind::Topic, text, &invalid_permission_pattern)),
            Self::SetPolicy { policy, .. } => {
                store(PatternKind::Name, &mut policy.pattern, &|_, why| invalid_policy_pattern(why))
            }
            _ => Ok(()),
        }
    }
}

impl Definitions {
    /// The same with each pattern as it was written.
    #[must_use]
    pub fn with_written_patterns(mut self) -> Self {
        let names = self.permissions.iter_mut().flat_map(|(.., it)| [&mut it.configure, &mut it.write, &mut it.read]);
        for text in names.chain(self.policies.iter_mut().map(|(.., it)| &mut it.pattern)) {
            *text = PatternKind::Name.to_written(text);
        }
        for text in self.topic_permissions.iter_mut().flat_map(|(.., it)| [&mut it.write, &mut it.read]) {
            *text = PatternKind::Topic.to_written(text);
        }
        self
    }
}
