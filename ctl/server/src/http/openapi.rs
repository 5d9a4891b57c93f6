//! Makes the OpenAPI 3.1 document from the routes.

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::API_PREFIX;
use super::route::{Content, Route, SchemaFn, schema_of};
use crate::access::Access;
use crate::error::ApiError;
use crate::limits::{MAX_KEY_BYTES, MAX_NAME_BYTES};
use crate::tasks::Task;

const DESCRIPTION: &str = "\
Queries and operates one Hearth cluster. Every change is a task. One whose plan destroys something stops in the state \
`awaiting_confirmation`, until it is confirmed or cancelled. `x-hearth-role` is the least role of each operation, and \
`x-hearth-scope` says what a token that is limited to guests gets: nothing (`cluster`), the guest that the path names \
(`guest`), or only what is its own (`own`).";

/// Requests and answers have separate schemas: a key with a default is optional in one, and always there in the other.
struct Schemas {
    requests: SchemaGenerator,
    answers: SchemaGenerator,
}

pub fn document(routes: &[Route]) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|it| it.definitions_path = "/components/schemas".into());
    let mut schemas = Schemas {
        requests: settings
            .clone()
            .with(|it| it.inline_subschemas = true)
            .into_generator(),
        answers: settings.for_serialize().into_generator(),
    };
    let mut paths = json!({});
    for route in routes {
        let (path, method) = (format!("{API_PREFIX}{}", route.path), route.method.as_str());
        paths[path][method.to_lowercase()] = schemas.operation(route);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Hearth",
            "version": env!("CARGO_PKG_VERSION"),
            "description": DESCRIPTION,
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas.answers.take_definitions(true),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

impl Schemas {
    fn operation(&mut self, route: &Route) -> Value {
        let mut operation = json!({
            "operationId": route.id,
            "summary": route.summary,
            "tags": [route.path.split('/').nth(1)],
            "parameters": self.parameters(route),
            "responses": self.responses(route.response),
            "x-hearth-role": route.access.role(),
            "x-hearth-scope": match route.access {
                Access::Public => "public",
                Access::Cluster(_) => "cluster",
                Access::Guest(_) => "guest",
                Access::Own(_) => "own",
            },
        });
        if !route.description.is_empty() {
            operation["description"] = route.description.into();
        }
        if route.access == Access::Public {
            operation["security"] = json!([]);
        }
        match route.request {
            Content::Json(schema) => {
                if let Some(body) = self.json_body(route, schema) {
                    operation["requestBody"] = body;
                }
            }
            Content::Other(media) => {
                let schema = json!({ "type": "string", "format": "binary", "minLength": 1 });
                operation["requestBody"] =
                    json!({ "required": true, "content": { media: { "schema": schema } } });
            }
            _ => {}
        }
        operation
    }

    fn parameters(&mut self, route: &Route) -> Vec<Value> {
        let in_path = route.parameters().map(|name| {
            let schema = match name {
                "task" => json!({ "type": "integer", "minimum": 1, "maximum": u32::MAX }),
                _ => visible_ascii(MAX_NAME_BYTES),
            };
            json!({ "name": name, "in": "path", "required": true, "schema": schema })
        });
        let mut parameters: Vec<_> = in_path.collect();
        let mut query = (route.query)(&mut self.requests).to_value();
        for (name, mut schema) in properties(&mut query).cloned().unwrap_or_default() {
            // A parameter that is optional is left out; it cannot be null.
            if let Some([first, _]) = schema["type"].as_array().map(Vec::as_slice) {
                schema["type"] = first.clone();
            }
            let description = schema
                .as_object_mut()
                .and_then(|it| it.remove("description"));
            parameters.push(json!({ "name": name, "in": "query", "description": description, "schema": schema }));
        }
        if let (Content::Json(_), Content::Task(_)) = (route.request, route.response) {
            parameters.push(json!({
                "name": "Idempotency-Key",
                "in": "header",
                "description": "A request that repeats a key gets the first one's task, and starts no other.",
                "schema": visible_ascii(MAX_KEY_BYTES),
            }));
        }
        parameters
    }

    /// The request's schema without the keys that the path or the route supply; `None` if no key is left.
    fn json_body(&mut self, route: &Route, schema: SchemaFn) -> Option<Value> {
        let mut schema = schema(&mut self.requests).to_value();
        let is_supplied =
            |key: &str| route.fixed.contains_key(key) || route.parameters().any(|it| it == key);
        let keys = properties(&mut schema)?;
        keys.retain(|key, _| !is_supplied(key));
        for (key, default) in &route.defaults {
            keys[key]["default"] = default.clone();
        }
        if keys.is_empty() {
            return None;
        }
        let required = schema.get_mut("required").and_then(Value::as_array_mut);
        let is_required = required.is_some_and(|keys| {
            keys.retain(|key| !key.as_str().is_some_and(is_supplied));
            !keys.is_empty()
        });
        Some(
            json!({ "required": is_required, "content": { "application/json": { "schema": schema } } }),
        )
    }

    fn responses(&mut self, content: Content) -> Value {
        let json = |description: &str, schema: Value| json!({ "description": description, "content": { "application/json": { "schema": schema } } });
        let mut schema = |of: SchemaFn| of(&mut self.answers).to_value();
        let mut responses = match content {
            Content::Nothing => json!({ "204": { "description": "It is done." } }),
            Content::Json(answer) => json!({ "200": json("The answer.", schema(answer)) }),
            Content::Other(media) => {
                json!({ "200": { "description": "The answer.", "content": { media: {} } } })
            }
            Content::WebSocket(message) => json!({
                "101": { "description": "The WebSocket is open.", "x-hearth-message": schema(message) },
            }),
            Content::Task(result) => {
                let result = json!({ "anyOf": [schema(result), { "type": "null" }] });
                let typed = json!({ "allOf": [schema(schema_of::<Task>), { "properties": { "result": result } }] });
                json!({
                    "200": json("The task has ended. Its `state` says whether it has reached its goal.", typed),
                    "202": json("The task is running, or awaits confirmation.", schema(schema_of::<Task>)),
                })
            }
        };
        responses["default"] = json(
            "The request or its task has failed.",
            schema(schema_of::<ApiError>),
        );
        responses
    }
}

fn properties(schema: &mut Value) -> Option<&mut Map<String, Value>> {
    schema.get_mut("properties")?.as_object_mut()
}

fn visible_ascii(max_length: usize) -> Value {
    json!({ "type": "string", "pattern": "^[!-~]+$", "minLength": 1, "maxLength": max_length })
}
