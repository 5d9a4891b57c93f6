//! `after` in `[[guest]]`: the guests that one starts after.

use cluster_proto::ids::{GuestId, GuestSet};
use cluster_proto::limits::DEPENDENCIES;
use hearth_common::source::Problem;
use toml::de::DeTable;

use crate::config::guest::ReadGuest;
use crate::config::syntax::keys::{Keys, Located};

const EXAMPLE: &str = "after = [\"db\"]";

/// Reads `after` from the table of each of `guests`, and refuses unknown names and cycles. `is_standalone` is true for
/// a single board, which starts its guests without a cluster.
pub fn read(
    tables: &[Located<&DeTable<'_>>],
    guests: &mut [ReadGuest],
    is_standalone: bool,
    problems: &mut Vec<Problem>,
) {
    let names: Vec<_> = guests.iter().map(|it| it.name.clone()).collect();
    let name_of = |at: usize| names[at].as_ref().map_or("this guest", |it| it.as_str());
    let mut order = vec![GuestSet::EMPTY; tables.len()];
    for (at, table) in tables.iter().enumerate() {
        let mut keys = Keys::of(table, "[[guest]]", problems);
        for text in keys.texts("after", EXAMPLE).unwrap_or_default() {
            let (message, help) = match (0..names.len()).find(|it| name_of(*it) == text.value) {
                _ if is_standalone => (
                    "`after` needs a cluster, and this board is standalone".into(),
                    crate::config::cluster_table::CLUSTER_OF_ONE.into(),
                ),
                None => {
                    let known: Vec<_> = names.iter().flatten().map(|it| it.as_str()).collect();
                    (
                        format!("there is no guest called \"{}\"", text.value),
                        format!("name one of this file's guests: {}", known.join(", ")),
                    )
                }
                Some(_) if order[at].len() == DEPENDENCIES => (
                    format!("a guest can start after at most {DEPENDENCIES} others"),
                    "leave out those that another one in the list starts after".into(),
                ),
                Some(other) => match path(&order, other, at) {
                    Some(path) => {
                        let cycle: Vec<_> = [at].into_iter().chain(path).map(name_of).collect();
                        (
                            format!("`after` has a cycle: {}", cycle.join(" after ")),
                            "one of these guests has to start first".to_string(),
                        )
                    }
                    None => {
                        // A file with more guests than a set can hold is refused for that.
                        order[at].set(GuestId(other as u16), true);
                        continue;
                    }
                },
            };
            keys.problem(text.span, message, help);
        }
    }
    for (guest, after) in guests.iter_mut().zip(order) {
        if let Ok(planned) = &mut guest.planned {
            planned.after = after;
        }
    }
}

/// The shortest chain of dependencies that leads `from` one guest `to` another, with both ends.
fn path(order: &[GuestSet], from: usize, to: usize) -> Option<Vec<usize>> {
    let (mut paths, mut seen) = (vec![vec![from]], GuestSet::EMPTY);
    let mut at = 0;
    while let Some(path) = paths.get(at).cloned() {
        let last = *path.last()?;
        if last == to {
            return Some(path);
        }
        let next = order[last] - seen;
        seen = seen | next;
        paths.extend(next.iter().map(|it| [&path[..], &[it.at()]].concat()));
        at += 1;
    }
    None
}
