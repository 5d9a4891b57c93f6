//! The how-to, typed with two labs of booted boards and an empty API server.

use kubernetes::{ControlPlane, results};
use system::pages::follow;

#[test]
fn the_guide_leads_from_two_labs_to_a_guest_at_each() {
    let api = ControlPlane::new(&results("guide"));
    let prelude = format!(
        r#"export KUBECONFIG={:?}
        unset HEARTH_LAB XDG_CACHE_HOME
        trap 'kill $(jobs -p) 2>/dev/null || true' EXIT"#,
        api.kubeconfig()
    );
    follow("kubernetes", "docs/how-to/kubernetes.md", &prelude);
}
