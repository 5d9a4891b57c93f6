//! Splits a format string into prose and quoted commands.

/// What begins a quoted command.
const OPENING: &str = "`hearth ";

/// A part of a format string. Its placeholders are still in it.
pub enum Part<'a> {
    Prose(&'a str),
    Command(Vec<Word<'a>>),
}

/// A word of a command, after the program's name.
pub enum Word<'a> {
    Subcommand(&'a str),
    Operand(&'a str),
    /// With its dashes.
    Option(&'a str),
    /// That of the option before it.
    Value(&'a str),
    /// An operand or value that the operator has to fill in.
    Blank(&'a str),
}

/// Splits `template`, or returns `None` if a command lacks its closing backquote.
pub fn split(template: &str) -> Option<Vec<Part<'_>>> {
    let (mut parts, mut rest) = (Vec::new(), template);
    while let Some((prose, quoted)) = rest.split_once(OPENING) {
        let (command, after) = quoted.split_once('`')?;
        parts.extend([Part::Prose(prose), Part::Command(words(command))]);
        rest = after;
    }
    parts.push(Part::Prose(rest));
    Some(parts)
}

/// Splits a command that lacks the program's name.
pub fn words(command: &str) -> Vec<Word<'_>> {
    let (mut words, mut is_after_dashes) = (Vec::new(), false);
    for word in command.split(' ') {
        let consists_of =
            |is_letter: fn(&char) -> bool| word.chars().all(|it| is_letter(&it) || it == '-');
        words.push(match words.last() {
            _ if is_after_dashes => Word::Operand(word),
            _ if word.starts_with('-') => Word::Option(word),
            _ if consists_of(char::is_ascii_uppercase) => Word::Blank(word),
            Some(Word::Option(_)) => Word::Value(word),
            _ if consists_of(char::is_ascii_lowercase) => Word::Subcommand(word),
            _ => Word::Operand(word),
        });
        is_after_dashes |= word == "--";
    }
    words
}

/// The name of a command's `ActionId`: its subcommands in camel case.
pub fn action_name(words: &[Word<'_>]) -> String {
    let subcommands = words.iter().filter_map(|word| match word {
        Word::Subcommand(name) => Some(name.split('-')),
        _ => None,
    });
    let capitalized = subcommands.flatten().map(|name| {
        let (initial, rest) = name.split_at(1);
        initial.to_uppercase() + rest
    });
    capitalized.collect()
}

/// Replaces the name or number in each placeholder of `template` with what `rename` returns for it.
pub fn rename_placeholders(template: &str, mut rename: impl FnMut(&str) -> String) -> String {
    let (mut renamed, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once('{') {
        renamed.extend([before, "{"]);
        let end = after.find([':', '}']).unwrap_or(after.len());
        rest = if let Some(escaped) = after.strip_prefix('{') {
            renamed.push('{');
            escaped
        } else {
            renamed += &rename(&after[..end]);
            &after[end..]
        };
    }
    renamed + rest
}
