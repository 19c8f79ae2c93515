//! An HTTP client that checks its requests and the replies against the document.

use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader, Read as _},
};

use serde_json::Value;
use usher_tests::{
    http::{HttpClient, Request},
    poll::eventually,
};

use super::document::{OpenApiDocument, SchemaFields, json_schema};

pub(super) struct CheckingClient<'a> {
    document: &'a OpenApiDocument,
    pub(super) http: HttpClient,
    pub(super) token: Option<String>,
    pub(super) operations: BTreeSet<String>,
    pub(super) fields: SchemaFields,
}

impl<'a> CheckingClient<'a> {
    pub(super) fn new(document: &'a OpenApiDocument, http: HttpClient) -> Self {
        Self { document, http, token: None, operations: BTreeSet::new(), fields: SchemaFields::new() }
    }

    /// Sends a request such as `GET /v1/kv/a?raw`, and returns its JSON, or `null`. Its status must be described.
    pub(super) fn send(&mut self, line: &str, body: &Value) -> Value {
        let mut request = Request::from_line(line);
        let (_, query) = request.target.split_once('?').unwrap_or_default();
        let operation = self.document.operation(&request.method, &request.target);
        for name in query.split_terminator('&').filter_map(|pair| pair.split('=').next()) {
            assert!(self.document.has_parameter(&operation, name), "{line}: {name} is not described");
        }
        if let Some(schema) = json_schema(&operation.description["requestBody"]) {
            let checked = self.document.check(schema, body, &mut SchemaFields::new());
            checked.unwrap_or_else(|error| panic!("{line}: the request{error}"));
        }
        request.body = (!body.is_null()).then(|| body.to_string().into());
        request.headers.extend(self.token.clone().map(|token| ("X-Consul-Token".to_owned(), token)));
        let response = self.http.send(&request).unwrap();
        self.operations.insert(format!("{} {}", operation.method, operation.path));
        let described = &operation.description["responses"][response.status.to_string()];
        assert!(described.is_object(), "{line}: status {} is not described: {}", response.status, response.text());
        for name in self.document.header_names().filter(|name| response.header(name).is_some()) {
            assert!(described["headers"].get(name).is_some(), "{line}: the header {name} is not described");
        }
        let content_type = response.header("Content-Type").and_then(|it| it.split(';').next()).unwrap_or_default();
        let is_described = response.body.is_empty() || described["content"].get(content_type).is_some();
        assert!(is_described, "{line}: the content type {content_type} is not described");
        let Some(schema) = json_schema(described).filter(|_| content_type.ends_with("json")) else {
            return Value::Null;
        };
        let reply = response.json();
        let checked = self.document.check(schema, &reply, &mut self.fields);
        checked.unwrap_or_else(|error| panic!("{line}: the reply{error}"));
        reply
    }

    /// Checks the first object of an endless response. `cause` runs as soon as the response has begun.
    pub(super) fn read_stream(&mut self, path: &str, cause: impl FnOnce()) {
        let token = self.token.as_deref().unwrap_or_default();
        let connection = self.http.open(&Request::new("GET", &format!("{path}?token={token}"))).unwrap();
        let mut reader = BufReader::new(connection);
        reader.skip_until(b'\n').unwrap();
        cause();
        reader.skip_until(b'{').unwrap();
        let first = serde_json::Deserializer::from_reader(b"{".chain(reader)).into_iter().next().unwrap().unwrap();
        let schema = json_schema(&self.document.operation("GET", path).description["responses"]["200"]).unwrap();
        self.document
            .check(schema, &first, &mut self.fields)
            .unwrap_or_else(|error| panic!("{path}: the reply{error}"));
        self.operations.insert(format!("GET {path}"));
    }

    /// Sends requests without a body, one on each line.
    pub(super) fn send_all(&mut self, lines: &str) {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            self.send(line, &Value::Null);
        }
    }

    /// Repeats a request until its reply has something at the pointer.
    pub(super) fn wait_for(&mut self, line: &str, pointer: &str) {
        eventually(line, || match self.send(line, &Value::Null) {
            reply if reply.pointer(pointer).is_some() => Ok(()),
            reply => Err(reply),
        });
    }
}
