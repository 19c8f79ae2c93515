//! Objects as files declare them and as the cluster stores them, and what a kind of object has to define. Pure.

use std::{collections::BTreeMap, fmt, path::Path, rc::Rc};

use hyper::Method;
use serde_json::Value;
use usher_model::permission::Resource;
use usher_syntax::schema::key::KeyTable;

use super::{
    form::{self, Form},
    render,
};

/// A kind of object.
pub(super) struct Kind {
    /// The word before the name of a block.
    pub(super) keyword: &'static str,
    pub(super) fields: fn() -> &'static KeyTable,
    pub(super) list_path: &'static str,
    /// The objects in an item of that list.
    pub(super) read: fn(&Value) -> Vec<StoredObject>,
    /// The path, before the ID, of the complete item, if the list omits fields.
    pub(super) item_path: Option<&'static str>,
    /// The `Hash` that the list has for an object, which saves the request for the complete item.
    pub(super) hash: Option<fn(&Object) -> String>,
    /// Whether the cluster permits empty and repeated names. Such objects are named by their IDs.
    pub(super) has_loose_names: bool,
    /// Gives a declared object the form that it has once it is stored.
    pub(super) complete: fn(Object) -> Result<Object, String>,
    /// The text that distinguishes an object from the others of its kind.
    pub(super) identity: fn(&Object) -> String,
    /// Checks an object as the server will, and returns the requests that store it.
    pub(super) write: fn(&Object, &Objects) -> Result<Vec<Request>, String>,
    /// Returns `None` for what is never pruned.
    pub(super) deletion: fn(&StoredObject) -> Option<Deletion>,
    /// The objects that one refers to.
    pub(super) uses: fn(&Object) -> Vec<ObjectKey>,
    /// The kinds of those.
    pub(super) used_kinds: &'static [&'static Self],
}

impl Kind {
    /// The properties that most kinds share.
    pub(super) const USUAL: Self = Self {
        keyword: "",
        fields: || &KeyTable::NONE,
        list_path: "",
        read: |_| Vec::new(),
        item_path: None,
        hash: None,
        has_loose_names: false,
        complete: Ok,
        identity: |object| object.name.clone(),
        write: |_, _| Ok(Vec::new()),
        deletion: |_| None,
        uses: |_| Vec::new(),
        used_kinds: &[],
    };

    /// An object with those of the `fields` that files can have.
    pub(super) fn object(&'static self, name: &str, fields: &Value) -> Object {
        Object { kind: self, name: name.to_owned(), form: form::of(fields, (self.fields)()) }
    }

    pub(super) fn key(&self, identity: &str) -> ObjectKey {
        ObjectKey { keyword: self.keyword, identity: identity.to_owned() }
    }
}

impl PartialEq for Kind {
    fn eq(&self, other: &Self) -> bool {
        self.keyword == other.keyword
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectKey {
    keyword: &'static str,
    identity: String,
}

#[derive(Clone, PartialEq)]
pub(super) struct Object {
    pub(super) kind: &'static Kind,
    pub(super) name: String,
    pub(super) form: Form,
}

impl Object {
    pub(super) fn key(&self) -> ObjectKey {
        self.kind.key(&(self.kind.identity)(self))
    }

    /// A field that is a string; empty if it is absent.
    pub(super) fn text(&self, field: &str) -> &str {
        self.form.get(field).and_then(Value::as_str).unwrap_or_default()
    }

    /// The object with another value of one field. `null` removes it.
    pub(super) fn with(&self, field: &str, value: impl Into<Value>) -> Self {
        self.kind.object(&self.name, &self.body([(field, value.into())]))
    }

    /// Its fields and some others, as the body of a request. The API ignores case and underscores in the names of fields.
    pub(super) fn body<const N: usize>(&self, others: [(&str, Value); N]) -> Value {
        self.form.clone().into_iter().chain(others.map(|(field, value)| (field.to_owned(), value))).collect()
    }

    /// Its block in a file.
    pub(super) fn to_hcl(&self) -> String {
        render::block(&self.to_string(), &self.form)
    }
}

/// As at the beginning of its block: `policy "web"`.
impl fmt::Display for Object {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.kind.keyword, render::quoted(&self.name))
    }
}

pub(super) struct DeclaredObject {
    pub(super) object: Object,
    pub(super) place: Place,
}

#[derive(Clone)]
pub(super) struct Place {
    pub(super) file: Rc<Path>,
    pub(super) line: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.file.display(), self.line)
    }
}

pub(super) struct StoredObject {
    pub(super) object: Object,
    pub(super) owner: Owner,
    /// The object as the API returns it.
    pub(super) item: Value,
    /// A part of it that files cannot have, such as `its token`.
    pub(super) omitted: Option<&'static str>,
    /// The end of an operator's measure in it. Until then it is neither changed nor deleted.
    pub(super) until: Option<String>,
}

impl StoredObject {
    pub(super) fn new(object: Object, item: &Value) -> Self {
        Self { object, owner: Owner::Files, item: item.clone(), omitted: None, until: None }
    }

    /// Its segment in paths.
    pub(super) fn id(&self) -> &str {
        self.item.get("ID").and_then(Value::as_str).unwrap_or(&self.object.name)
    }
}

/// The manager of a stored object. Only those of `Files` are exported and pruned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    Files,
    /// Another program, from which a file can take it over.
    Program,
    /// No file can declare it, for this reason.
    Fixed(&'static str),
}

pub(super) type DeclaredObjects = BTreeMap<ObjectKey, DeclaredObject>;
pub(super) type StoredObjects = BTreeMap<ObjectKey, StoredObject>;

/// Both sides of the comparison.
pub(super) struct Objects {
    pub(super) declared: DeclaredObjects,
    pub(super) stored: StoredObjects,
}

impl Objects {
    /// An object as it is once the files are applied. The error is for one that refers to it.
    pub(super) fn require(&self, key: &ObjectKey) -> Result<&Object, String> {
        let declared = self.declared.get(key).map(|declared| &declared.object);
        declared.or_else(|| Some(&self.stored.get(key)?.object)).ok_or_else(|| {
            format!("there is no {} {} in the files or in the cluster", key.keyword, render::quoted(&key.identity))
        })
    }

    /// The stored version of a declared object.
    pub(super) fn former(&self, object: &Object) -> Option<&StoredObject> {
        self.stored.get(&object.key())
    }

    /// The stored objects of these kinds that belong in the files, and that the files lack.
    pub(super) fn undeclared(&self, kinds: &[&Kind]) -> Vec<&StoredObject> {
        let undeclared = self.stored.iter().filter(|(key, _)| !self.declared.contains_key(key)).map(|(_, it)| it);
        undeclared.filter(|stored| stored.owner == Owner::Files && kinds.contains(&stored.object.kind)).collect()
    }
}

/// A request that changes the cluster.
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) path: &'static str,
    /// The last segment of the path.
    pub(super) id: Option<String>,
    /// A parameter without a value.
    pub(super) flag: Option<&'static str>,
    pub(super) body: Option<Value>,
}

impl Request {
    pub(super) fn put(path: &'static str, id: Option<&str>, body: Value) -> Self {
        Self { method: Method::PUT, path, id: id.map(str::to_owned), flag: None, body: Some(body) }
    }

    pub(super) fn delete(path: &'static str, id: &str) -> Self {
        Self { method: Method::DELETE, path, id: Some(id.to_owned()), flag: None, body: None }
    }
}

/// A request that deletes an object, with the resource and the name that its token must be permitted to write.
pub(super) struct Deletion {
    pub(super) request: Request,
    pub(super) resource: Resource,
    pub(super) name: String,
}
