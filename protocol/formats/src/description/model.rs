//! The parts of a description, and the questions that it answers.

use relais_protocol::jobs::kind::JobKind;
use serde_json::{Map, Value};

/// The type of a value.
#[derive(Clone, Debug)]
pub struct Type {
    /// Its structure.
    pub form: Form,
    /// The keywords of its JSON schema that don't follow from its form, such as `maximum`.
    pub(super) keywords: Map<String, Value>,
    pub(super) component: Option<Component>,
}

/// The structure of a value.
#[derive(Clone, Debug)]
pub enum Form {
    /// Text, also if it looks like a number: the folder `3.10` is not the folder `3.1`.
    Text(Spelling),
    /// A value that needs no care when it is read, such as a count, a duration or one of some words.
    Plain,
    /// The user's own JSON. `null` is a value in it, so it is never merged.
    Json,
    /// A list.
    List(Box<Type>),
    /// A map whose keys the user chooses.
    Map(Box<Type>),
    /// A map with these fields.
    Record(Vec<Field>),
    /// One of these types.
    Either(Vec<Type>),
    /// A whole job. Its `kind` says which record it is.
    Job,
}

/// How a text is read if YAML or TOML has it without quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    /// As it is written, but `null` or nothing omits the field.
    Usual,
    /// As it is written, also `null` or nothing.
    Verbatim,
    /// Like the usual one, but `0o22` means `022`.
    Octal,
}

/// A schema with a name in the description of the API.
#[derive(Clone, Debug)]
pub(super) enum Component {
    /// It is made from the type.
    Generated(&'static str),
    /// Responses use it, too. The function returns its name and the schema.
    Shared(fn() -> (String, Value)),
}

/// Where the fields of a job are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    /// In `on_complete`.
    FollowUp,
    /// In the `job` of a schedule.
    Schedule,
    /// In a step.
    Step,
    /// In the `defaults` of a workflow.
    Defaults,
}

/// A way in which a value meets an earlier value of the same field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A PATCH of a schedule or a service.
    Patch,
    /// The request for a clone of a job.
    Clone,
    /// A step has a field that the defaults have, too.
    Step,
}

/// A field of a record.
#[derive(Clone, Debug)]
pub struct Field {
    /// Its name.
    pub name: &'static str,
    /// The type of its value.
    pub value: Type,
    /// The sentence that explains it to users.
    pub about: &'static str,
    /// Whether it can't be omitted.
    pub is_required: bool,
    /// Whether a service has this field of jobs.
    pub is_for_services: bool,
    /// Whether the clone of a job keeps it.
    pub is_cloned: bool,
    pub(crate) is_hidden: bool,
    /// The variants of its record that have it. If this is empty, all do.
    pub(crate) variants: &'static [&'static str],
    needs_worker: bool,
    kinds: fn(JobKind) -> bool,
    refusals: Vec<(Context, &'static str)>,
    merged_by: Vec<Change>,
}

impl Field {
    /// Describes an optional field that jobs of all kinds can have, in each [`Context`]. If its value is a map, PATCH merges it.
    #[must_use]
    pub fn new(name: &'static str, value: Type, about: &'static str) -> Self {
        let merged_by = if value.takes_map() { vec![Change::Patch] } else { Vec::new() };
        Self {
            name,
            value,
            about,
            is_required: false,
            is_for_services: false,
            is_cloned: true,
            is_hidden: false,
            variants: &[],
            needs_worker: true,
            kinds: |_| true,
            refusals: Vec::new(),
            merged_by,
        }
    }

    /// Makes it required.
    #[must_use]
    pub fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// Replaces its type.
    #[must_use]
    pub fn with_type(self, value: Type) -> Self {
        Self { merged_by: Self::new("", value.clone(), "").merged_by, value, ..self }
    }

    pub(crate) fn applies_to(&self, variant: &str) -> bool {
        self.variants.is_empty() || self.variants.contains(&variant)
    }

    /// Allows it in services.
    #[must_use]
    pub fn also_for_services(self) -> Self {
        Self { is_for_services: true, ..self }
    }

    /// Allows it for approvals and waits.
    #[must_use]
    pub fn also_without_worker(self) -> Self {
        Self { needs_worker: false, ..self }
    }

    /// Limits it to some kinds of jobs.
    #[must_use]
    pub fn only_if(self, kinds: fn(JobKind) -> bool) -> Self {
        Self { kinds, ..self }
    }

    /// Leaves it out of clones.
    #[must_use]
    pub fn not_cloned(self) -> Self {
        Self { is_cloned: false, ..self }
    }

    /// Refuses it in a context. `why` has the cause and the next step.
    #[must_use]
    pub fn not_in(mut self, context: Context, why: &'static str) -> Self {
        self.refusals.push((context, why));
        self
    }

    /// Lets another kind of change keep the members that it doesn't name.
    #[must_use]
    pub fn also_merged_by(mut self, change: Change) -> Self {
        self.merged_by.push(change);
        self
    }

    /// Lets each change replace it as a whole.
    #[must_use]
    pub fn never_merged(self) -> Self {
        Self { merged_by: Vec::new(), ..self }
    }

    /// Returns why it is not allowed in a context.
    #[must_use]
    pub fn refusal(&self, context: Context) -> Option<&'static str> {
        let applies = |refused: Context| refused == context || refused == Context::Step && context == Context::Defaults;
        self.refusals.iter().find(|(refused, _)| applies(*refused)).map(|(_, why)| *why)
    }

    /// Returns whether a job of this kind can have it. `None` is a step that needs no worker.
    #[must_use]
    pub fn fits(&self, kind: Option<JobKind>) -> bool {
        kind.map_or(!self.needs_worker, self.kinds)
    }

    /// Returns whether a change keeps the members of its value that it does not name.
    #[must_use]
    pub fn is_merged_by(&self, change: Change) -> bool {
        self.merged_by.contains(&change)
    }
}

impl Type {
    /// Returns itself, or the types of which it is one.
    #[must_use]
    pub fn choices(&self) -> &[Self] {
        if let Form::Either(choices) = &self.form { choices } else { std::slice::from_ref(self) }
    }

    /// Returns how it reads a value without quotes, if it takes text.
    #[must_use]
    pub fn spelling(&self) -> Option<Spelling> {
        self.choices().iter().find_map(|one| if let Form::Text(spelling) = one.form { Some(spelling) } else { None })
    }

    /// Returns whether it takes a map, other than as the user's own JSON.
    #[must_use]
    pub fn takes_map(&self) -> bool {
        self.choices().iter().any(|one| matches!(one.form, Form::Map(_) | Form::Record(_) | Form::Job))
    }

    /// Returns its fields, if it takes a record.
    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        self.choices().iter().flat_map(|one| if let Form::Record(fields) = &one.form { &fields[..] } else { &[] })
    }

    /// Returns one of those fields.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields().find(|field| field.name == name)
    }

    /// Returns the type of its items, if it takes a list.
    #[must_use]
    pub fn item(&self) -> Option<&Self> {
        self.choices().iter().find_map(|one| match &one.form {
            Form::List(item) => Some(&**item),
            Form::Json => Some(one),
            _ => None,
        })
    }

    /// Returns the type of a member, if it takes a map with this key.
    #[must_use]
    pub fn member(&self, key: &str) -> Option<&Self> {
        self.choices().iter().find_map(|one| match &one.form {
            Form::Map(value) => Some(&**value),
            Form::Json => Some(one),
            _ => one.field(key).map(|field| &field.value),
        })
    }

    /// Returns the type at a path of keys and indexes. It does not look into a [`Form::Job`].
    #[must_use]
    pub fn at(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |parent, key| parent.member(key).or_else(|| parent.item()))
    }

    /// Returns whether a change keeps the members that it does not name, in the map at a path.
    #[must_use]
    pub fn merges(&self, change: Change, path: &[&str]) -> bool {
        let Some((key, above)) = path.split_last() else { return true };
        let Some(parent) = self.at(above) else { return false };

        match parent.field(key) {
            Some(field) => field.is_merged_by(change),
            // So a variable can get another secret, and keep its `prefix`.
            None => change == Change::Patch && parent.member(key).is_some_and(Self::takes_map),
        }
    }
}
