//! Sentences for people that know which commands they advise. The macro [`text!`](crate::text!) writes them.

use std::borrow::{Borrow, Cow};
use std::cell::RefCell;
use std::fmt::{self, Write as _};
use std::ops::{Add, AddAssign, Deref};
use std::sync::LazyLock;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::advice::Advice;
pub use super::advice::Word;

/// Sentences, and the [`Advice`] that they quote.
///
/// In JSON it is a string, and an answer lists the advice under a key of its own. Two texts are equal if their words
/// are. `format!` and a conversion to a string keep only the words, so they are for what is about to be printed.
#[derive(Clone, Default)]
pub struct Text {
    words: String,
    advice: Vec<Advice>,
}

impl Text {
    /// Puts together what [`into_parts`](Self::into_parts) has returned.
    pub(crate) fn from_parts(words: String, advice: Vec<Advice>) -> Self {
        Self { words, advice }
    }

    /// The words and the advice, for an answer that has a key for each.
    pub fn into_parts(self) -> (String, Vec<Advice>) {
        (self.words, self.advice)
    }

    /// The texts one after another, with `separator` between them.
    pub fn join(texts: impl IntoIterator<Item = impl Into<Self>>, separator: &str) -> Self {
        let texts = texts.into_iter().map(Into::into);
        let joined = texts.reduce(|all: Self, next| all + separator + next);
        joined.unwrap_or_default()
    }

    /// Joins texts as in "a, b and c", with `word` as the conjunction.
    pub fn listed(texts: &[Self], word: &str) -> Self {
        match texts {
            [others @ .., last] if !others.is_empty() => {
                text!("{} {word} {last}", Self::join(others, ", "))
            }
            _ => Self::join(texts, ""),
        }
    }

    /// The words alone.
    pub fn as_str(&self) -> &str {
        &self.words
    }

    /// The commands that it quotes, in their order and each once.
    pub fn advice(&self) -> &[Advice] {
        &self.advice
    }

    /// Makes the same edit to the words and to the advice, as for hiding a path.
    #[must_use]
    pub fn rewritten(&self, edit: impl Fn(&str) -> String) -> Self {
        let advice = self.advice.iter().map(|it| it.rewritten(&edit));
        Self::from_parts(edit(&self.words), advice.collect())
    }

    /// Puts `new` and its advice in the place of `old`, if that is a part of this text.
    #[must_use]
    pub fn replace(mut self, old: &Phrase, new: impl Into<Self>) -> Self {
        let new = new.into();
        if self.words.contains(old.0.as_str()) {
            self.words = self.words.replace(old.0.as_str(), &new.words);
            self.advice.retain(|it| !old.advice().contains(it));
            Advice::merge(&mut self.advice, &new.advice);
        }
        self
    }

    #[doc(hidden)]
    pub fn push_formatted(&mut self, words: fmt::Arguments<'_>, advice: &[&[Advice]]) {
        _ = self.words.write_fmt(words);
        Advice::merge(&mut self.advice, advice.iter().copied().flatten());
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.words
    }
}

/// For `join` on a slice of texts, where the result is only printed.
impl Borrow<str> for Text {
    fn borrow(&self) -> &str {
        &self.words
    }
}

impl From<Text> for String {
    fn from(text: Text) -> Self {
        text.words
    }
}

impl From<String> for Text {
    fn from(words: String) -> Self {
        Self::from_parts(words, Vec::new())
    }
}

impl From<&str> for Text {
    fn from(words: &str) -> Self {
        words.to_owned().into()
    }
}

impl From<&String> for Text {
    fn from(words: &String) -> Self {
        words.clone().into()
    }
}

impl From<&Self> for Text {
    fn from(text: &Self) -> Self {
        text.clone()
    }
}

impl From<Advice> for Text {
    fn from(advice: Advice) -> Self {
        Self::from_parts(advice.to_string(), vec![advice])
    }
}

impl<T: Into<Self>> AddAssign<T> for Text {
    fn add_assign(&mut self, next: T) {
        let next = next.into();
        self.words += &next.words;
        Advice::merge(&mut self.advice, &next.advice);
    }
}

impl<T: Into<Self>> Extend<T> for Text {
    fn extend<I: IntoIterator<Item = T>>(&mut self, texts: I) {
        texts.into_iter().for_each(|it| *self += it);
    }
}

impl<T: Into<Self>> FromIterator<T> for Text {
    fn from_iter<I: IntoIterator<Item = T>>(texts: I) -> Self {
        Self::join(texts, "")
    }
}

impl<T: Into<Self>> Add<T> for Text {
    type Output = Self;

    fn add(mut self, next: T) -> Self {
        self += next;
        self
    }
}

impl<T: AsRef<str> + ?Sized> PartialEq<T> for Text {
    fn eq(&self, other: &T) -> bool {
        self.words == other.as_ref()
    }
}

impl Eq for Text {}

impl AsRef<str> for Text {
    fn as_ref(&self) -> &str {
        &self.words
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.words.fmt(f)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.words.fmt(f)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        SERIALIZED.with_borrow_mut(|found| {
            found
                .iter_mut()
                .for_each(|it| Advice::merge(it, &self.advice));
        });
        self.words.serialize(serializer)
    }
}

thread_local! {
    /// The advice of the texts that [`json_with_advice`] has met so far. Serde has no other way to hand it out.
    static SERIALIZED: RefCell<Option<Vec<Advice>>> = const { RefCell::new(None) };
}

/// An answer as JSON. The advice of all its texts is under the key `advice`, unless it has that key itself.
///
/// # Errors
/// JSON cannot hold the answer.
pub fn json_with_advice(answer: &impl Serialize) -> serde_json::Result<Value> {
    SERIALIZED.set(Some(Vec::new()));
    let (json, advice) = (serde_json::to_value(answer), SERIALIZED.take());
    let mut json = json?;
    if let Some((keys, advice)) = json.as_object_mut().zip(advice.filter(|it| !it.is_empty())) {
        keys.entry("advice")
            .or_insert(serde_json::to_value(advice)?);
    }
    Ok(json)
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

impl JsonSchema for Text {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        String::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        String::json_schema(generator)
    }
}

/// A constant [`Text`], for a `static`.
pub struct Phrase(LazyLock<Text>);

impl Phrase {
    /// The text that `write` returns.
    pub const fn new(write: fn() -> Text) -> Self {
        Self(LazyLock::new(write))
    }
}

impl From<&Phrase> for Text {
    fn from(phrase: &Phrase) -> Self {
        phrase.0.clone()
    }
}

impl fmt::Display for Phrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&*self.0, f)
    }
}

impl Advises for Phrase {
    fn advice(&self) -> &[Advice] {
        self.0.advice()
    }
}

/// A value whose words quote advice.
pub trait Advises {
    /// The commands that it quotes.
    fn advice(&self) -> &[Advice];
}

impl Advises for Text {
    fn advice(&self) -> &[Advice] {
        &self.advice
    }
}

impl Advises for Advice {
    fn advice(&self) -> &[Advice] {
        std::slice::from_ref(self)
    }
}

impl<T: Advises + ?Sized> Advises for &T {
    fn advice(&self) -> &[Advice] {
        T::advice(self)
    }
}

/// An argument of `text!`. Its own method applies to a value that [`Advises`], and that of [`WithoutAdvice`] to others.
#[doc(hidden)]
pub struct Argument<'a, T: ?Sized>(pub &'a T);

impl<'a, T: Advises + ?Sized> Argument<'a, T> {
    #[doc(hidden)]
    pub fn advice(self) -> &'a [Advice] {
        self.0.advice()
    }
}

#[doc(hidden)]
pub trait WithoutAdvice: Sized {
    fn advice(self) -> &'static [Advice] {
        &[]
    }
}

impl<T: ?Sized> WithoutAdvice for Argument<'_, T> {}
