//! Converts the patterns in commands and definitions between the form that administrators write and the form that is stored.

use understudy_protocol::FieldValue;
use understudy_record::{Permission, TopicPermission};

use crate::admin_command::AdminCommand;
use crate::arguments;
use crate::bounds::MAX_TEXT_BYTES;
use crate::core::Core;
use crate::definitions::Definitions;
use crate::policy::keys::UPSTREAM_PATTERN;
use crate::policy::name_pattern::invalid_policy_pattern;
use crate::policy::pattern::check_new_pattern;
use crate::policy::pcre::PatternKind;
use crate::policy::selection::{PolicyChange, PolicyChangeCost};
use crate::policy::unicode_classes::check_unicode_classes;
use crate::primary::connections::access::{invalid_permission_pattern, with_sample_names};
use crate::state::vhost::Vhost;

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
                let definition = arguments::decode(&policy.definition).unwrap_or_default();
                if let Some(text) = definition.get(UPSTREAM_PATTERN).and_then(FieldValue::as_str) {
                    check_unicode_classes(text).map_err(|why| format!("{UPSTREAM_PATTERN}: {why}"))?;
                }
                store(PatternKind::Name, &mut policy.pattern, &|_, why| invalid_policy_pattern(why))
            }
            _ => Ok(()),
        }
    }
}

/// The commands have their patterns in the stored syntax.
impl Core {
    /// What a change of a policy may cost in another set of the group, which has the same policies and other names.
    pub fn policy_change_cost(&self, command: &AdminCommand) -> PolicyChangeCost {
        self.plan_policy_change(command)
            .map_or(PolicyChangeCost::Independent, |(vhost, change)| vhost.policies.cost_of(&change))
    }

    /// For a set of a group, which takes every policy of its catalog.
    ///
    /// # Errors
    /// If matching this set's names for this change of a policy would stall its replicas.
    pub fn check_policy_change(&self, command: &AdminCommand) -> Result<(), String> {
        self.plan_policy_change(command).map_or(Ok(()), |(vhost, change)| self.state().check_matching(vhost, &change))
    }

    fn plan_policy_change(&self, command: &AdminCommand) -> Option<(&Vhost, PolicyChange)> {
        match command {
            AdminCommand::SetPolicy { vhost, operator, policy } => {
                let vhost = self.state().vhosts().named(vhost)?;
                Some((vhost, self.state().plan_policy(vhost.id, *operator, policy)))
            }
            AdminCommand::ClearPolicy { vhost, operator, name } => {
                let vhost = self.state().vhosts().named(vhost)?;
                Some((vhost, vhost.policies.plan_delete(*operator, name)?))
            }
            _ => None,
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
