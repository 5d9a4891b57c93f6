//! How the cluster reacts to trouble: a guest's `failover_delay` and `check`, and the cluster's `rejoin_grace`.

use cluster_proto::ids::{GuestId, GuestSet, Span};

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, NO_NUMBER};
use super::services::{CheckPath, is_valid_check_path};
use crate::journal::frozen::codec::{record, tagged};
use crate::journal::frozen::limits::{
    CHECK_FAILURES_MAX, CHECK_INTERVAL_MAX_S, CHECK_STARTUP_MAX_S, FAILOVER_DELAY_MAX_MS,
    REJOIN_GRACE_MAX_MS, REJOIN_GRACE_MS,
};

tagged! {
    /// What a guest must answer to pass its check.
    CheckProbe {
        1 => Tcp {
            port: u16,
        },
        2 => Http {
            port: u16,
            path: CheckPath,
        },
        3 => Agent {},
        4 => Container {},
    }
}

record! {
    /// A check that a guest's board runs, to restart the guest when it keeps failing.
    GuestCheck {
        probe: CheckProbe,
        startup_s: u16,
        interval_s: u16,
        failures: u8,
    }
}

impl GuestCheck {
    fn is_valid(&self) -> bool {
        let has_target = match &self.probe {
            CheckProbe::Tcp { port } => *port != 0,
            CheckProbe::Http { port, path } => *port != 0 && is_valid_check_path(path),
            CheckProbe::Agent {} | CheckProbe::Container {} => true,
        };
        has_target
            && self.startup_s <= CHECK_STARTUP_MAX_S
            && (1..=CHECK_INTERVAL_MAX_S).contains(&self.interval_s)
            && (1..=CHECK_FAILURES_MAX).contains(&self.failures)
    }
}

record! {
    /// A guest's settings that came with version 8. They can change while it runs, and its successor keeps them.
    GuestPolicy {
        failover_delay_ms: u32,
        check: Option<GuestCheck>,
    }
}

impl GuestPolicy {
    /// No delay and no check.
    pub const NONE: Self = Self {
        failover_delay_ms: 0,
        check: None,
    };

    /// True if every value is in its range.
    pub fn is_valid(&self) -> bool {
        self.failover_delay_ms <= FAILOVER_DELAY_MAX_MS
            && self.check.as_ref().is_none_or(GuestCheck::is_valid)
    }
}

impl ClusterState {
    /// A guest's failover delay and check.
    pub fn guest_policy(&self, id: GuestId) -> &GuestPolicy {
        static NONE: GuestPolicy = GuestPolicy::NONE;
        self.policies.get(id.at()).unwrap_or(&NONE)
    }

    /// How long a guest waits for its lost board before it restarts elsewhere.
    pub fn failover_delay(&self, id: GuestId) -> Span {
        Span::millis(self.guest_policy(id).failover_delay_ms.into())
    }

    /// A guest's check, if it has one.
    pub fn guest_check(&self, id: GuestId) -> Option<&GuestCheck> {
        self.guest_policy(id).check.as_ref()
    }

    /// Sets a guest's policy. That of a group's template also goes to the group's members.
    pub(crate) fn set_policy(&mut self, id: GuestId, policy: &GuestPolicy) -> Result<u16, Denied> {
        self.guest(id).ok_or(Denied::Unknown)?;
        let mut groups = self.groups.iter().flatten();
        let members = groups.find(|it| it.template == id).map(|it| it.members);
        if !policy.is_valid() || (self.belongs_to_group(id) && members.is_none()) {
            return Err(Denied::Invalid);
        }
        if *policy != GuestPolicy::NONE {
            self.require_version_8();
        }
        for guest in (members.unwrap_or(GuestSet::EMPTY) | GuestSet::of(id)).iter() {
            if self.guest_check(guest).is_some_and(|old| {
                policy
                    .check
                    .as_ref()
                    .is_none_or(|new| new.probe != old.probe)
            }) {
                self.checks[guest.at()].revise();
            }
            self.policies[guest.at()].clone_from(policy);
        }
        Ok(id.0)
    }

    /// Sets a policy for an operator. A guest without an owner is usually being created, which has its own event.
    pub(super) fn change_policy(
        &mut self,
        id: GuestId,
        policy: &GuestPolicy,
    ) -> Result<u16, Denied> {
        self.set_policy(id, policy)?;
        if self.is_live(id) {
            self.record_operator_event(EventKind::Revised, None, Some(id));
        }
        Ok(id.0)
    }

    /// Sets the rejoin grace.
    pub(crate) fn set_rejoin_grace(&mut self, grace_ms: u32) -> Result<u16, Denied> {
        if grace_ms > REJOIN_GRACE_MAX_MS {
            return Err(Denied::Invalid);
        }
        if grace_ms != REJOIN_GRACE_MS {
            self.require_version_8();
        }
        self.rejoin_grace_ms = grace_ms;
        Ok(NO_NUMBER)
    }
}
