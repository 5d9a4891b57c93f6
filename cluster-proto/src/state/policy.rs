//! How the cluster reacts to trouble: a guest's `failover_delay` and `check`, and the cluster's `rejoin_grace`.

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, NO_NUMBER};
use super::services::{CheckPath, is_valid_check_path};
use crate::ids::{GuestId, GuestSet, Span};
use crate::limits::{
    CHECK_FAILURES_MAX, CHECK_INTERVAL_MAX_S, CHECK_STARTUP_MAX_S, FAILOVER_DELAY_MAX_MS,
    REJOIN_GRACE_MAX_MS,
};
use crate::wire::codec::{record, tagged};

tagged! {
    /// What a guest must answer to pass its check.
    CheckProbe {
        /// It must accept a TCP connection.
        1 => Tcp {
            /// The guest's port.
            port: u16,
        },
        /// It must answer an HTTP request, as a service's back end does.
        2 => Http {
            /// The guest's port.
            port: u16,
            /// Printable ASCII without spaces, beginning with a slash.
            path: CheckPath,
        },
        /// Its guest agent must answer.
        3 => Agent {},
        /// The init of a container guest must report its container as healthy.
        4 => Container {},
    }
}

record! {
    /// A check that a guest's board runs, to restart the guest when it keeps failing.
    GuestCheck {
        /// What the guest must answer.
        probe: CheckProbe,
        /// For so many seconds after a boot, failures do not count.
        startup_s: u16,
        /// Seconds between two probes.
        interval_s: u16,
        /// So many probes in a row must fail before the guest is restarted.
        failures: u8,
    }
}

impl GuestCheck {
    /// The default start-up allowance, in seconds.
    pub const DEFAULT_STARTUP_S: u16 = 120;
    /// The default interval, in seconds.
    pub const DEFAULT_INTERVAL_S: u16 = 10;
    /// The default number of failures.
    pub const DEFAULT_FAILURES: u8 = 3;

    /// A check with the default timing.
    #[must_use]
    pub const fn new(probe: CheckProbe) -> Self {
        Self {
            probe,
            startup_s: Self::DEFAULT_STARTUP_S,
            interval_s: Self::DEFAULT_INTERVAL_S,
            failures: Self::DEFAULT_FAILURES,
        }
    }

    /// The time after a boot in which failures do not count.
    #[must_use]
    pub fn startup(&self) -> Span {
        Span::millis(u64::from(self.startup_s) * 1_000)
    }

    /// The time between two probes.
    #[must_use]
    pub fn interval(&self) -> Span {
        Span::millis(u64::from(self.interval_s) * 1_000)
    }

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
    /// A guest's failover delay and check. They can change while it runs.
    #[derive(Default)]
    GuestPolicy {
        /// How long it waits for its lost board before it restarts elsewhere, in milliseconds.
        failover_delay_ms: u32,
        /// Its check.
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
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.failover_delay_ms <= FAILOVER_DELAY_MAX_MS
            && self.check.as_ref().is_none_or(GuestCheck::is_valid)
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// A guest's failover delay and check.
    #[must_use]
    pub fn guest_policy(&self, id: GuestId) -> &GuestPolicy {
        static NONE: GuestPolicy = GuestPolicy::NONE;
        self.guest(id).map_or(&NONE, |it| &it.policy)
    }

    /// How long a guest waits for its lost board before it restarts elsewhere.
    #[must_use]
    pub fn failover_delay(&self, id: GuestId) -> Span {
        Span::millis(self.guest_policy(id).failover_delay_ms.into())
    }

    /// A guest's check, if it has one.
    #[must_use]
    pub fn guest_check(&self, id: GuestId) -> Option<&GuestCheck> {
        self.guest_policy(id).check.as_ref()
    }

    /// How long boards that are still silent after a period without quorum have to return.
    #[must_use]
    pub fn rejoin_grace(&self) -> Span {
        Span::millis(self.rejoin_grace_ms.into())
    }

    /// Sets a guest's policy. That of a group's template also goes to the group's members.
    ///
    /// # Errors
    /// `Unknown` if there is no such guest, `Invalid` for a value out of range or a member of a group.
    pub(crate) fn set_policy(&mut self, id: GuestId, policy: &GuestPolicy) -> Result<u16, Denied> {
        self.guest(id).ok_or(Denied::Unknown)?;
        let mut groups = self.groups.iter().flatten();
        let members = groups.find(|it| it.template == id).map(|it| it.members);
        if !policy.is_valid() || (self.belongs_to_group(id) && members.is_none()) {
            return Err(Denied::Invalid);
        }

        for guest in (members.unwrap_or(GuestSet::EMPTY) | GuestSet::of(id)).iter() {
            self.update(guest, |guest| {
                let probe = policy.check.as_ref().map(|it| &it.probe);
                if guest
                    .policy
                    .check
                    .as_ref()
                    .is_some_and(|old| Some(&old.probe) != probe)
                {
                    guest.check.revise();
                }
                guest.policy.clone_from(policy);
            });
        }
        Ok(id.0)
    }

    /// Sets a policy for an operator.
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
    ///
    /// # Errors
    /// `Invalid` for a value out of range.
    pub(crate) fn set_rejoin_grace(&mut self, grace_ms: u32) -> Result<u16, Denied> {
        if grace_ms > REJOIN_GRACE_MAX_MS {
            return Err(Denied::Invalid);
        }

        self.rejoin_grace_ms = grace_ms;
        Ok(NO_NUMBER)
    }
}
