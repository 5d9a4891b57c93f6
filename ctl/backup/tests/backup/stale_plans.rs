//! No restore or pruning is carried out once its subject has changed.

use hearth_backup::plan_prune;
use hearth_client::guests::lifecycle;
use hearth_client::{Code, Plan};

use super::*;

fn run(plan: Result<impl Plan>, client: &mut Client) {
    plan.unwrap().execute(client).unwrap();
}

fn switch_db(site: &mut Site, action: &str) {
    let request = request!("guest": "db", "action": action, "wait": "unlimited");
    run(
        lifecycle::plan_power(&mut site.client, request),
        &mut site.client,
    );
}

fn stop_at_site(site: &mut Site) {
    switch_db(site, "stop");
}

fn start_at_site(site: &mut Site) {
    switch_db(site, "start");
}

fn replace_at_site(site: &mut Site) {
    run(
        lifecycle::plan_delete(&mut site.client, "db"),
        &mut site.client,
    );
    apply(&mut site.client, false).unwrap();
    stop_at_site(site);
}

fn back_up_again(site: &mut Site) {
    site.back_up("db");
}

/// Checks that each plan is refused after the interference. Each row begins with one backup of `db`.
macro_rules! backup_table {
    ($($name:ident: [$($prepare:ident),*], |$client:ident| $plan:expr, $interfere:ident;)*) => {$(
        #[test]
        fn $name() {
            let site = &mut Site::new();
            site.back_up("db");
            $($prepare(site);)*
            let $client = &mut site.client;
            let plan = $plan.unwrap();
            $interfere(site);
            let before = site.state();
            assert_fails(plan.execute(&mut site.client), Code::StalePlan);
            assert_eq!(site.state(), before);
        }
    )*};
}

backup_table! {
    restore_of_a_backup_over_a_started_guest: [stop_at_site],
        |it| plan_restore(it, request!("guest": "db")), start_at_site;
    restore_of_a_backup_over_a_replaced_guest: [stop_at_site],
        |it| plan_restore(it, request!("guest": "db")), replace_at_site;
    forgetting_a_guest_that_has_a_new_backup: [],
        |it| plan_prune(it, request!("forget": ["db"])), back_up_again;
}
