//! Answers a tool's diagnostic requests, and drives the self-test that they start.

use cluster_proto::service::diagnostics::{Facts, Reply, Request, TREE_PAGE_BYTES};
use el2_hyp::errata::spectre::Mitigation;

use super::host::{BoardInfo as _, MemberHost};
use super::turn::Turn;
use crate::cores;
use crate::limits::BoardAgent;
use crate::self_test::{CoreProbe, TestContext, text};

impl<H: MemberHost> Turn<'_, H> {
    #[cold]
    pub fn answer_diagnostics(&mut self, request: &Request) -> Option<Reply> {
        Some(match *request {
            Request::Facts {} => Reply::Facts {
                facts: self.facts(),
            },
            Request::DeviceTree { from } => {
                let rest = self.host.info().device_tree().iter().skip(from as usize);
                let bytes = rest.take(TREE_PAGE_BYTES).copied().collect();
                Reply::DeviceTree { from, bytes }
            }
            Request::Configuration { from } => {
                let entry = self
                    .state
                    .package
                    .as_ref()
                    .map_or(&[][..], |it| it.configuration());
                let bytes = entry
                    .iter()
                    .skip(from as usize)
                    .take(TREE_PAGE_BYTES)
                    .copied()
                    .collect();
                Reply::Configuration { from, bytes }
            }
            Request::Check { id, check, .. } => Reply::Check {
                id,
                state: self.state.self_test.request(id, check),
            },
            // The agent answers this request itself.
            Request::Version {} => return None,
        })
    }

    fn facts(&self) -> Facts {
        let spectre = self.host.guests().hardware().cores.spectre;
        let variants = [
            spectre.branch_target,
            spectre.branch_history,
            spectre.store_bypass,
        ];
        Facts {
            cores: cores::online() as u8,
            nic_mbit_per_s: self.host.net().mbit_per_s(),
            spectre: text(&spectre),
            is_vulnerable: variants.contains(&Mitigation::Open),
        }
    }

    #[cold]
    #[inline(never)]
    pub fn poll_self_test(&mut self, agent: &mut BoardAgent, probe: &CoreProbe) {
        self.state.self_test.poll(&TestContext {
            host: self.host,
            pool: self.host.pool(),
            probe,
            cores: self.host.core_states(),
            guest_kernel: self.host.info().test_guest(),
        });
        while let Some((peer, token)) = self.state.self_test.take_echo_request() {
            agent.send_echo(peer, token, self);
        }
    }
}
