//! Looks a USER up in the container's `/etc/passwd` and `/etc/group`.

use std::fs;
use std::io;
use std::path::Path;

use crate::storage::tree::resolve;

/// A larger file is ignored.
const MAX_DATABASE_BYTES: u64 = 1 << 20;

#[derive(Debug, PartialEq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    /// All of the user's groups, with `gid`.
    pub groups: Vec<u32>,
    pub home: String,
}

impl User {
    /// Reads the files under `root`.
    pub fn look_up_in(root: &Path, text: &str) -> io::Result<Self> {
        let read = |path| read_database(&root.join(resolve(root, path)?));
        Self::parse(text, &read("/etc/passwd")?, &read("/etc/group")?)
    }

    /// `text` is `user` or `user:group`. A number needs no entry, and a named group is the only one.
    pub fn parse(text: &str, passwd: &str, group: &str) -> io::Result<Self> {
        let unknown =
            |kind, name| io::Error::other(format!("the container has no {kind} called {name}"));
        let (user_name, group_name) = text.split_once(':').unwrap_or((text, ""));
        let user_name = if matches!(user_name, "" | "root") {
            "0"
        } else {
            user_name
        };
        let (uid, [name, _, _, gid, _, home]) =
            find(passwd, user_name).ok_or_else(|| unknown("user", user_name))?;
        let gid = match group_name {
            "" => parse_id(gid).unwrap_or(0),
            _ => {
                find(group, group_name)
                    .ok_or_else(|| unknown("group", group_name))?
                    .0
            }
        };
        let mut groups = vec![gid];
        if group_name.is_empty() && !name.is_empty() {
            let joined =
                entries(group).filter(|(_, fields)| fields[3].split(',').any(|it| it == name));
            groups.extend(joined.map(|it| it.0).filter(|it| *it != gid));
        }
        let home = if home.is_empty() { "/" } else { home }.into();
        Ok(Self {
            uid,
            gid,
            groups,
            home,
        })
    }
}

/// A line's ID, and its first fields.
type Entry<'a> = (u32, [&'a str; 6]);

fn entries(database: &str) -> impl Iterator<Item = Entry<'_>> {
    database.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let fields = [(); 6].map(|()| fields.next().unwrap_or_default());
        Some((parse_id(fields[2])?, fields))
    })
}

fn find<'a>(database: &'a str, name: &str) -> Option<Entry<'a>> {
    match parse_id(name) {
        Some(id) => entries(database)
            .find(|it| it.0 == id)
            .or(Some((id, [""; 6]))),
        None => entries(database).find(|it| it.1[0] == name),
    }
}

/// To the kernel, the highest number means "no ID".
fn parse_id(text: &str) -> Option<u32> {
    text.parse().ok().filter(|it| *it != u32::MAX)
}

fn read_database(path: &Path) -> io::Result<String> {
    match fs::metadata(path) {
        Ok(it) if it.is_file() && it.len() <= MAX_DATABASE_BYTES => {
            Ok(String::from_utf8_lossy(&fs::read(path)?).into_owned())
        }
        _ => Ok(String::new()),
    }
}
