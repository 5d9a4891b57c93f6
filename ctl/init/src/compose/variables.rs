//! The variables in a project's environment files, as far as masking needs them. Compose itself interprets the files.

use hearth_init_protocol::project::{COMPOSE_FILES, Files};

use crate::log::mask::{MIN_SECRET_BYTES, is_secret, is_secret_name};

/// The name and text of the Compose file.
pub fn compose_file(files: &Files) -> Option<(&'static str, String)> {
    COMPOSE_FILES
        .into_iter()
        .find_map(|it| Some((it, text(files, it)?)))
}

fn text(files: &Files, path: &str) -> Option<String> {
    Some(String::from_utf8_lossy(files.get(path)?.contents.as_ref()?).into_owned())
}

/// The names in `.env`.
pub fn names(files: &Files) -> Vec<String> {
    let variables = parse(&text(files, ".env").unwrap_or_default());
    variables.into_iter().map(|it| it.0).collect()
}

/// The values to mask. One that the Compose file shows anyway, such as the app's name, is no secret.
pub fn secrets(files: &Files) -> Vec<String> {
    let public = compose_file(files).unwrap_or_default().1;
    let paths = files.keys().filter(|it| it.ends_with(".env"));
    let variables = paths.flat_map(|it| parse(&text(files, it).unwrap_or_default()));
    let secrets = variables.filter(|(name, value)| {
        is_secret(name, value) && (is_secret_name(name) || !public.contains(value))
    });
    // Compose takes what follows a dollar sign for a variable, and names that in a warning.
    let with_parts = |(_, value): (String, String)| {
        let parts = value
            .split(['$', '{', '}'])
            .filter(|it| it.len() >= MIN_SECRET_BYTES && *it != value && !public.contains(it));
        Vec::from_iter(parts.map(String::from).chain([value.clone()]))
    };
    secrets.flat_map(with_parts).collect()
}

fn parse(text: &str) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    let mut rest = text.trim_start_matches('\u{feff}');
    while !rest.is_empty() {
        let (line, mut following) = rest.split_once('\n').unwrap_or((rest, ""));
        if let Some(at) = line
            .find(['=', ':'])
            .filter(|_| !line.trim_start().starts_with('#'))
        {
            let name = line[..at].trim().trim_start_matches("export ").trim();
            let value = match quoted(rest[at + 1..].trim_start_matches([' ', '\t'])) {
                Some((value, after)) => {
                    following = after.split_once('\n').unwrap_or_default().1;
                    value
                }
                None => line[at + 1..]
                    .split(" #")
                    .next()
                    .unwrap_or_default()
                    .trim()
                    .into(),
            };
            variables.push((name.into(), value));
        }
        rest = following;
    }
    variables
}

/// The value within the quotes with which `text` begins, and what follows them.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut characters = text.chars();
    let quote = characters.next().filter(|it| matches!(it, '"' | '\''))?;
    let mut value = String::new();
    loop {
        match characters.next()? {
            end if end == quote => return Some((value, characters.as_str())),
            '\\' if quote == '"' => value.push(match characters.next()? {
                'n' => '\n',
                other => other,
            }),
            other => value.push(other),
        }
    }
}
