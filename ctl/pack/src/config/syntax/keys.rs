//! A table of `cluster.toml`, read key by key so that every mistake in it is found at once.
//!
//! Deserialising into a struct would stop at the first; here each getter notes what is wrong with its key and goes on,
//! and [`Keys::finish`] notes the keys that nobody asked for.

use std::ops::{Range, RangeInclusive};

use hearth_common::source::Problem;
use hearth_common::units::Unit;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::config::syntax::reported::{self, Checked, Reported, report};

/// How alike a wrong key and a known one must be to be taken for a slip (Jaro-Winkler, 0 to 1).
const ALIKE: f64 = 0.75;

/// One of [`crate::parse`]'s functions.
type Parser<T> = fn(&str) -> Result<T, String>;

/// A value and where it stands.
#[derive(Clone, Debug)]
pub struct Located<T> {
    /// The value.
    pub value: T,
    /// Its bytes in the source.
    pub span: Range<usize>,
}

impl<T> Located<T> {
    pub fn new(value: T, span: Range<usize>) -> Self {
        Self { value, span }
    }
}

/// A table that is being read.
pub struct Keys<'p, 'a, 'i> {
    table: &'a DeTable<'i>,
    /// Where the table stands, for keys that are missing.
    pub span: Range<usize>,
    /// What the table is, with an article.
    what: &'static str,
    asked: Vec<&'static str>,
    /// Keys that [`Self::refuse`] has ruled out.
    refused: Vec<&'static str>,
    problems: &'p mut Vec<Problem>,
}

impl<'p, 'a, 'i> Keys<'p, 'a, 'i> {
    /// Starts to read `table`, which is `what`.
    pub fn new(
        table: &'a DeTable<'i>,
        span: Range<usize>,
        what: &'static str,
        problems: &'p mut Vec<Problem>,
    ) -> Self {
        Self {
            table,
            span,
            what,
            asked: Vec::new(),
            refused: Vec::new(),
            problems,
        }
    }

    /// Starts to read a table that [`Self::table`] or [`Self::tables`] has found.
    pub fn of(
        table: &Located<&'a DeTable<'i>>,
        what: &'static str,
        problems: &'p mut Vec<Problem>,
    ) -> Self {
        Self::new(table.value, table.span.clone(), what, problems)
    }

    /// Notes a mistake.
    pub fn problem(
        &mut self,
        span: Range<usize>,
        message: impl Into<String>,
        help: impl Into<String>,
    ) -> Reported {
        report(self.problems, Problem::at(span, message, help))
    }

    /// Notes a mistake of the table as a whole.
    pub fn table_problem(
        &mut self,
        message: impl Into<String>,
        help: impl Into<String>,
    ) -> Reported {
        self.problem(self.span.clone(), message, help)
    }

    /// The value that was `converted` from the one at `span`. If that has failed, `message` is noted with the error as
    /// its advice.
    pub fn accept<T>(
        &mut self,
        span: Range<usize>,
        converted: Result<T, impl ToString>,
        message: impl Into<String>,
    ) -> Checked<Located<T>> {
        match converted {
            Ok(value) => Ok(Located { value, span }),
            Err(help) => Err(self.problem(span, message, help.to_string())),
        }
    }

    /// The value of `key`, if it is there.
    fn get(&mut self, key: &'static str) -> Option<&'a Spanned<DeValue<'i>>> {
        if self.refused.contains(&key) {
            return None;
        }
        if !self.asked.contains(&key) {
            self.asked.push(key);
        }
        self.table.get(key)
    }

    /// Notes that `key` has a value of the wrong type.
    fn wrong_type(&mut self, value: &Spanned<DeValue<'_>>, key: &str, wanted: &str, example: &str) {
        let found = value.get_ref().type_str();
        let article = if found.starts_with(['a', 'i']) {
            "an"
        } else {
            "a"
        };
        let message = format!("`{key}` is {wanted}, not {article} {found}");
        self.problem(
            value.span(),
            message,
            format!("write it like this: {example}"),
        );
    }

    /// What `read` makes of a value, unless that is not of the type `wanted`.
    fn typed<T>(
        &mut self,
        value: &'a Spanned<DeValue<'i>>,
        read: fn(&'a DeValue<'i>) -> Option<T>,
        (key, wanted, example): (&str, &str, &str),
    ) -> Option<Located<T>> {
        let found = read(value.get_ref());
        if found.is_none() {
            self.wrong_type(value, key, wanted, example);
        }
        Some(Located::new(found?, value.span()))
    }

    /// The text of `key`.
    pub fn text(&mut self, key: &'static str, example: &str) -> Option<Located<&'a str>> {
        let value = self.get(key)?;
        self.typed(value, DeValue::as_str, (key, "a text in quotes", example))
    }

    /// The texts of `key`, which is a list of them; none if it is not there.
    pub fn texts(&mut self, key: &'static str, example: &str) -> Option<Vec<Located<&'a str>>> {
        let Some(value) = self.get(key) else {
            return Some(Vec::new());
        };
        let texts = |list: &'a DeValue<'i>| {
            let items = list.as_array()?.iter();
            items
                .map(|it| Some(Located::new(it.get_ref().as_str()?, it.span())))
                .collect()
        };
        let texts = self.typed(value, texts, (key, "a list of texts", example))?;
        Some(texts.value)
    }

    /// The text or whole number of `key`, as `parse` takes it. Its errors have the form "what is wrong: what to do".
    pub fn parsed<T>(
        &mut self,
        key: &'static str,
        example: &str,
        parse: Parser<T>,
    ) -> Option<Located<T>> {
        let value = self.get(key)?;
        self.parse_item(value, key, example, parse)
    }

    /// The same for one value or a list of them; none if `key` is missing or any of them is wrong.
    pub fn parsed_list<T>(
        &mut self,
        key: &'static str,
        example: &str,
        parse: Parser<T>,
    ) -> Option<Vec<Located<T>>> {
        let value = self.get(key)?;
        let items = match value.get_ref().as_array() {
            Some(array) => array.iter().collect(),
            None => vec![value],
        };
        let parsed = items
            .iter()
            .filter_map(|item| self.parse_item(item, key, example, parse));
        Some(parsed.collect::<Vec<_>>()).filter(|it| it.len() == items.len())
    }

    fn parse_item<T>(
        &mut self,
        item: &Spanned<DeValue<'_>>,
        key: &str,
        example: &str,
        parse: Parser<T>,
    ) -> Option<Located<T>> {
        let parsed = match item.get_ref() {
            DeValue::String(text) => parse(text),
            DeValue::Integer(number) => parse(&number.to_string()),
            _ => {
                self.wrong_type(item, key, "a text in quotes", example);
                return None;
            }
        };
        let span = item.span();
        let value = self.checked(span.clone(), parsed)?;
        Some(Located { value, span })
    }

    /// The value of `result`. An error, of the form "what is wrong: what to do", is noted at `span`.
    pub fn checked<T>(&mut self, span: Range<usize>, result: Result<T, String>) -> Option<T> {
        result.map_err(|error| self.error(span, &error)).ok()
    }

    /// Notes an error of the form "what is wrong: what to do".
    pub fn error(&mut self, span: Range<usize>, error: &str) -> Reported {
        let (message, help) = error.rsplit_once(": ").unwrap_or((error, "correct it"));
        self.problem(span, message, help)
    }

    /// Tells apart the two cases in which a getter gives no `value` for `key`: it is missing, or it is wrong.
    pub fn optional<T>(&mut self, key: &str, value: Option<T>) -> Checked<Option<T>> {
        let Some(wrong) = self
            .table
            .get(key)
            .filter(|_| value.is_none() && self.has(key))
        else {
            return Ok(value);
        };
        let span = wrong.span();
        let is_there = |it: &Problem| it.span.as_ref().is_some_and(|it| span.contains(&it.start));
        Err(reported::find(self.problems, is_there).unwrap_or_else(|| {
            self.problem(span, format!("`{key}` has an invalid value"), "correct it")
        }))
    }

    /// As [`Self::optional`], for a key that must be there.
    pub fn required<T>(&mut self, key: &str, example: &str, value: Option<T>) -> Checked<T> {
        self.optional(key, value)?
            .ok_or_else(|| self.missing(key, example))
    }

    /// As [`Self::text`], for a reader that cannot go on after a wrong value.
    pub fn optional_text(
        &mut self,
        key: &'static str,
        example: &str,
    ) -> Checked<Option<Located<&'a str>>> {
        let text = self.text(key, example);
        self.optional(key, text)
    }

    /// The text of `key`, which must be there.
    pub fn required_text(&mut self, key: &'static str, example: &str) -> Checked<Located<&'a str>> {
        let text = self.text(key, example);
        self.required(key, example, text)
    }

    /// Notes `key` if it is there, and says `why` it makes no sense here. From then on it counts as missing.
    pub fn refuse(&mut self, key: &'static str, why: &str) {
        if self.refused.contains(&key) {
            return;
        }
        self.refused.push(key);
        if let Some((name, _)) = self.table.get_key_value(key) {
            let message = format!("this {} cannot have `{key}`", self.what);
            self.problem(name.span(), message, why);
        }
    }

    /// Runs `read` on a key that may hold a secret by mistake. Its problems name the key instead of quoting the line,
    /// since they reach logs.
    pub fn without_quoting<T>(&mut self, key: &str, read: impl FnOnce(&mut Self) -> T) -> T {
        let earlier = self.problems.len();
        let value = read(self);
        for problem in &mut self.problems[earlier..] {
            problem.span = None;
            if !problem.message.contains(&format!("`{key}`")) {
                problem.message = format!("`{key}` in {}: {}", self.what, problem.message);
            }
        }
        value
    }

    /// Notes the keys that look like one that was asked for, and leaves all others to somebody else.
    pub fn refuse_misspellings(&mut self) {
        for key in self.table.keys() {
            let name = key.get_ref().as_ref();
            let is_meant = |it: &&&str| **it != name && strsim::jaro_winkler(name, it) >= ALIKE;
            if let Some(meant) = self.asked.iter().find(is_meant) {
                let message = format!("{} has no key `{name}`", self.what);
                self.problem(key.span(), message, format!("did you mean `{meant}`?"));
            }
        }
    }

    /// Accepts `key`, which is read elsewhere.
    pub fn skip(&mut self, key: &'static str) {
        self.get(key);
    }

    /// Whether the value of `key` is the text `word`.
    pub fn is_word(&mut self, key: &'static str, word: &str) -> bool {
        let value = self.get(key);
        value.is_some_and(|value| value.get_ref().as_str() == Some(word))
    }

    /// The whole number of `key`, which must be in `range`.
    pub fn number<T: Copy + Into<u32> + TryFrom<u32>>(
        &mut self,
        key: &'static str,
        range: RangeInclusive<T>,
        example: &str,
    ) -> Option<Located<T>> {
        let value = self.get(key)?;
        let wanted = "a whole number without quotes";
        let integer = self
            .typed(value, DeValue::as_integer, (key, wanted, example))?
            .value;
        let number = u64::from_str_radix(integer.as_str(), integer.radix()).ok();
        let range = (*range.start()).into()..=(*range.end()).into();
        let Located { value, span } = self.within(key, value.span(), number, range, "")?;
        Some(Located::new(value.try_into().ok()?, span))
    }

    /// The size or time of `key`, counted in `unit`, which must be in `range`. A bare number is in that unit already.
    pub fn amount(
        &mut self,
        key: &'static str,
        unit: Unit,
        range: RangeInclusive<u32>,
        example: &str,
    ) -> Option<Located<u32>> {
        let value = self.get(key)?;
        let number = match value.get_ref() {
            DeValue::Integer(bare) => u64::from_str_radix(bare.as_str(), bare.radix()).ok(),
            DeValue::String(text) => match unit.parse(text) {
                Ok(number) => Some(number),
                Err(invalid) => {
                    self.problem(value.span(), invalid.message, invalid.help);
                    return None;
                }
            },
            _ => {
                let wanted = format!("a whole number of {} or a text with a unit", unit.name);
                self.wrong_type(value, key, &wanted, example);
                return None;
            }
        };
        self.within(key, value.span(), number, range, &format!(" {}", unit.name))
    }

    /// As [`Self::amount`], for a time that must have its unit unless it is zero.
    pub fn time(
        &mut self,
        key: &'static str,
        unit: Unit,
        range: RangeInclusive<u32>,
        example: &str,
    ) -> Option<Located<u32>> {
        let value = self.get(key)?;
        let is_zero = value
            .get_ref()
            .as_integer()
            .is_some_and(|it| it.as_str() == "0");
        if !value.get_ref().is_str() && !is_zero {
            self.wrong_type(value, key, "a time with its unit, in quotes", example);
            return None;
        }
        self.amount(key, unit, range, example)
    }

    /// `number` if it is in `range`; otherwise notes the range, with `suffix` behind it.
    fn within(
        &mut self,
        key: &str,
        span: Range<usize>,
        number: Option<u64>,
        range: RangeInclusive<u32>,
        suffix: &str,
    ) -> Option<Located<u32>> {
        let number = number.and_then(|number| u32::try_from(number).ok());
        if let Some(value) = number.filter(|it| range.contains(it)) {
            return Some(Located { value, span });
        }
        let (low, high) = range.into_inner();
        let help = match suffix {
            "" => format!("give a number from {low} to {high}"),
            _ => format!("give a value from {low} to {high}{suffix}, in quotes and with its unit"),
        };
        self.problem(span, format!("`{key}` is out of range"), help);
        None
    }

    /// The truth value of `key`; `otherwise` if it is not there.
    pub fn truth(&mut self, key: &'static str, otherwise: bool) -> Option<Located<bool>> {
        let Some(value) = self.get(key) else {
            return Some(Located::new(otherwise, self.span.clone()));
        };
        let example = format!("{key} = {}", !otherwise);
        self.typed(value, DeValue::as_bool, (key, "true or false", &example))
    }

    /// As [`Self::truth`], but false for a wrong value.
    pub fn is_true(&mut self, key: &'static str, otherwise: bool) -> bool {
        self.truth(key, otherwise).is_some_and(|it| it.value)
    }

    /// Whether `key` is there, if only with a wrong value.
    pub fn has(&self, key: &str) -> bool {
        self.table.contains_key(key) && !self.refused.contains(&key)
    }

    /// The table of `key`.
    pub fn table(&mut self, key: &'static str, example: &str) -> Option<Located<&'a DeTable<'i>>> {
        let value = self.get(key)?;
        self.typed(value, DeValue::as_table, (key, "a table", example))
    }

    /// The table of `key`. A text in its place stands for a table that has it under `main_key`.
    pub fn table_or_shorthand(
        &mut self,
        key: &'static str,
        main_key: &'static str,
        example: &str,
    ) -> Option<Located<DeTable<'i>>> {
        let value = self.get(key)?;
        let table = match value.get_ref().is_str() {
            true => {
                DeTable::from_iter([(Spanned::new(value.span(), main_key.into()), value.clone())])
            }
            false => self
                .typed(
                    value,
                    DeValue::as_table,
                    (key, "a text or a table", example),
                )?
                .value
                .clone(),
        };
        Some(Located::new(table, value.span()))
    }

    /// The tables of `key`; none if it is not there.
    pub fn tables(&mut self, key: &'static str, example: &str) -> Vec<Located<&'a DeTable<'i>>> {
        let value = self.get(key);
        let wanted = (key, "a list of tables", example);
        let array = value.and_then(|it| self.typed(it, DeValue::as_array, wanted));
        let items = array.into_iter().flat_map(|it| it.value.iter());
        items
            .filter_map(|it| self.typed(it, DeValue::as_table, wanted))
            .collect()
    }

    /// Notes that `key` is missing unless it is there, if only with a wrong value.
    pub fn require(&mut self, key: &'static str, example: &str) {
        if !self.table.contains_key(key) {
            self.missing(key, example);
        }
    }

    /// Notes that `key` is missing.
    pub fn missing(&mut self, key: &str, example: &str) -> Reported {
        let message = format!("{} has no `{key}`", self.what);
        self.table_problem(message, format!("add a line like this: {example}"))
    }

    /// Notes every key that was not asked for. Returns all mistakes so far, for the tables within this one.
    pub fn finish(self) -> &'p mut Vec<Problem> {
        for key in self.table.keys() {
            let name = key.get_ref().as_ref();
            if self.asked.contains(&name) || self.refused.contains(&name) {
                continue;
            }
            let alike = |known: &&&str| strsim::jaro_winkler(name, known);
            let nearest = self
                .asked
                .iter()
                .max_by(|a, b| alike(a).total_cmp(&alike(b)));
            let known = self.asked.join(", ");
            let help = match nearest.filter(|known| alike(known) >= ALIKE) {
                Some(nearest) => format!("did you mean `{nearest}`? The keys here are: {known}"),
                None => format!(
                    "remove it, or move it under the heading that it belongs to; the keys here are: {known}"
                ),
            };
            let message = format!("{} has no key `{name}`", self.what);
            self.problems.push(Problem::at(key.span(), message, help));
        }
        self.problems
    }
}
