//! The CustomResourceDefinitions, made from the types. A test keeps the chart's copies equal to them.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use serde_json::{Map, Value, json};

use super::{
    Condition, ConditionStatus, GROUP, GuestServiceSpec, GuestSpec, Kind, PlacementSpec,
    PlacementStatus, READY, SiteSpec, SiteStatus, VERSION, WorkloadStatus, no_operator,
};
use crate::Now;

/// It leaves room for the suffix of the hidden name that a guest has while it is made.
const MAX_NAME_BYTES: usize = 58;
/// Kubernetes' format `ipv4` lets numbers begin with 0.
const IPV4_PATTERN: &str = "^((0|[1-9][0-9]{0,2})[.]){3}(0|[1-9][0-9]{0,2})$";
const READY_PATH: &str = ".status.conditions[?(@.type==\"Ready\")]";

/// A rule in CEL: where in the spec's schema it stands, its expression, and what a user is told if it fails.
type Rule = (&'static str, &'static str, &'static str);

const TEMPLATE: &str = "/properties/template";
const DISK: &str = "/properties/template/properties/disks/items";
const GUEST_RULES: [Rule; 18] = [
    (
        "",
        "has(self.site) || has(self.siteSelector) || (has(self.everySite) && self.everySite)",
        "name a site, or give a siteSelector; an empty one, {}, matches every site",
    ),
    (
        "",
        "!has(self.site) || !(has(self.siteSelector) || has(self.spreadBy) || (has(self.everySite) && self.everySite))",
        "siteSelector, spreadBy and everySite are for a guest that names no site",
    ),
    (
        "",
        "!has(self.replicas) || !(has(self.everySite) && self.everySite)",
        "give replicas or everySite, not both",
    ),
    (
        "",
        "!has(self.site) || !has(self.replicas) || self.replicas <= 1",
        "a site has at most one instance of a guest: for more replicas, give a siteSelector",
    ),
    (
        "",
        "!(has(self.allowDuplicates) && self.allowDuplicates) || !has(self.template.disks) || \
         self.template.disks.all(d, has(d.ephemeral) && d.ephemeral)",
        "allowDuplicates is for guests without volumes, since two copies of a volume would diverge",
    ),
    (
        "/properties/siteSelector/properties/matchExpressions/items",
        "(self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) > 0)",
        "In and NotIn need values, and the other operators take none",
    ),
    (
        "/properties/template/properties/memory",
        "!self.endsWith('Mi') || self.matches('[02468]Mi$')",
        "memory is an even number of MiB",
    ),
    (
        TEMPLATE,
        "has(self.kernel) || !(has(self.initrd) || has(self.commandLine))",
        "initrd and commandLine need a kernel",
    ),
    (
        TEMPLATE,
        "!has(self.kernel) || !(has(self.firmware) || has(self.cloud))",
        "firmware and cloud are for a guest without a kernel",
    ),
    (
        TEMPLATE,
        "has(self.kernel) || (has(self.disks) && size(self.disks) > 0)",
        "give a kernel, or a disk to boot from",
    ),
    (
        "/properties/template/properties/disks",
        "self.all(a, self.exists_one(b, a.name == b.name))",
        "each disk needs a name of its own",
    ),
    (
        "/properties/template/properties/disks",
        "self.all(a, self.all(b, (has(a.ephemeral) && a.ephemeral) || (has(b.ephemeral) && b.ephemeral) || \
         (has(a.copies) ? a.copies : 1) == (has(b.copies) ? b.copies : 1)))",
        "all volumes of a guest have the same number of copies",
    ),
    (
        DISK,
        "!(has(self.ephemeral) && self.ephemeral) || \
         (has(self.image) && !has(self.volume) && !has(self.copies) && !(has(self.thin) && self.thin))",
        "an ephemeral disk needs an image, and has no volume, copies or thin",
    ),
    (
        DISK,
        "!has(self.overlay) || (has(self.ephemeral) && self.ephemeral)",
        "overlay is for an ephemeral disk",
    ),
    (
        DISK,
        "has(self.image) || has(self.size) || has(self.volume)",
        "give an image, a size, or the name of a volume that the site has",
    ),
    (
        "/properties/template/properties/nics/items",
        "has(self.address) || !(has(self.gateway) || has(self.dns))",
        "gateway and dns need an address",
    ),
    (
        "/properties/template/properties/cloud",
        "!has(self.userData) || !(has(self.sshKeys) || has(self.packages))",
        "userData is used as it is, so put the keys and packages into it",
    ),
    (
        "/properties/template/properties/cloud",
        "!has(self.userDataSecretRef) || !(has(self.userData) || has(self.sshKeys) || has(self.packages))",
        "the Secret has all the user data, so put userData, keys and packages into it",
    ),
];

/// The CustomResourceDefinition of a kind.
pub fn definition(kind: Kind) -> Value {
    let (mut spec, mut status) = match kind {
        Kind::Site => (schema::<SiteSpec>(), schema::<SiteStatus>()),
        Kind::Guest => (schema::<GuestSpec>(), schema::<WorkloadStatus>()),
        Kind::GuestService => (schema::<GuestServiceSpec>(), schema::<WorkloadStatus>()),
        Kind::Placement => (schema::<PlacementSpec>(), schema::<PlacementStatus>()),
    };
    for (pointer, rule, message) in GUEST_RULES.iter().filter(|_| kind == Kind::Guest) {
        let place = spec.pointer_mut(pointer);
        add_rule(place.expect("a rule's place exists"), rule, message);
    }
    if let Some(condition) = first_condition(kind) {
        status["default"] = json!({ "conditions": [condition.following(&[], Now::default())] });
    }
    // These have one writer. The API server would otherwise record an owner for each of their keys at every write.
    status["x-kubernetes-map-type"] = "atomic".into();
    if kind == Kind::Placement {
        spec["x-kubernetes-map-type"] = "atomic".into();
    }
    let mut root = json!({
        "type": "object",
        "description": spec["description"],
        "properties": { "spec": spec, "status": status },
    });
    if kind != Kind::Site {
        root["required"] = json!(["spec"]);
    }
    if kind != Kind::Placement {
        let rule = format!(
            "size(self.metadata.name) <= {MAX_NAME_BYTES} && !self.metadata.name.contains('.')"
        );
        let message = format!("a name has at most {MAX_NAME_BYTES} characters, and no dot");
        add_rule(&mut root, &rule, &message);
    }
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{}.{GROUP}", kind.plural()) },
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": { "kind": kind.name(), "plural": kind.plural(), "categories": ["hearth"] },
            "versions": [{
                "name": VERSION,
                "served": true,
                "storage": true,
                "subresources": { "status": {} },
                "additionalPrinterColumns": columns(kind),
                "schema": { "openAPIV3Schema": root },
            }],
        },
    })
}

/// What an object says before any controller has seen it.
fn first_condition(kind: Kind) -> Option<Condition> {
    let message = "no placer has seen it; a placer watches only its own namespace";
    match kind {
        Kind::Site => Some(no_operator()),
        Kind::Guest | Kind::GuestService => Some(Condition::new(
            READY,
            ConditionStatus::Unknown,
            "NotSeen",
            message.into(),
        )),
        Kind::Placement => None,
    }
}

fn add_rule(schema: &mut Value, rule: &str, message: &str) {
    let rules = &mut schema["x-kubernetes-validations"];
    let mut all = rules.as_array().cloned().unwrap_or_default();
    all.push(json!({ "rule": rule, "message": message }));
    *rules = all.into();
}

/// The columns of `kubectl get`. Those with priority 1 need `-o wide`.
fn columns(kind: Kind) -> Vec<Value> {
    let column = |name: &str, r#type: &str, path: &str, priority: u8| json!({ "name": name, "type": r#type, "jsonPath": path, "priority": priority });
    let text = |name, path: &str| column(name, "string", path, 0);
    let ready = |key| format!("{READY_PATH}.{key}");
    let why = column("Why", "string", &ready("message"), 1);
    let mut all = match kind {
        Kind::Site => vec![
            text("Ready", &ready("status")),
            text("Status", &ready("reason")),
            text("Boards", ".status.boardsIn"),
            column("Guests", "integer", ".status.guestCount", 0),
            column("Free MiB", "integer", ".status.freeMemoryMiB", 0),
            column("Cordoned", "boolean", ".spec.cordoned", 1),
            why,
        ],
        Kind::Guest | Kind::GuestService => vec![
            text("Up", ".status.up"),
            text("Status", &ready("reason")),
            text("Site", ".status.instances[0].site"),
            text("Board", ".status.instances[0].board"),
            text("Address", ".status.instances[0].addresses[0]"),
            why,
        ],
        Kind::Placement => vec![
            text("Intent", ".spec.intent"),
            column("Generation", "integer", ".spec.generation", 0),
            column("Completed", "integer", ".status.completed", 0),
            text("State", ".status.guest.state"),
            text("Board", ".status.guest.board"),
            column("Problem", "string", ".status.problem.message", 1),
        ],
    };
    if kind == Kind::Guest {
        let last_backup = column("Backup", "date", ".status.instances[0].lastBackup", 0);
        all.insert(all.len() - 1, last_backup);
    }
    all.insert(
        all.len() - 1,
        column("Age", "date", ".metadata.creationTimestamp", 0),
    );
    all
}

/// A type's schema in the subset that Kubernetes calls structural.
fn schema<T: JsonSchema>() -> Value {
    let settings =
        SchemaSettings::draft07().with(|it| (it.inline_subschemas, it.meta_schema) = (true, None));
    let transform = RecursiveTransform(|schema: &mut schemars::Schema| {
        schema.as_object_mut().map(make_structural);
    });
    let generator = settings.with_transform(transform).into_generator();
    generator.into_root_schema_for::<T>().to_value()
}

fn make_structural(schema: &mut Map<String, Value>) {
    // An optional key is left out, and never null.
    if let Some(Value::Array(choices)) = schema.remove("anyOf")
        && let Some(Value::Object(inner)) = choices.into_iter().next()
    {
        for (key, value) in inner {
            schema.entry(key).or_insert(value);
        }
    }
    if let Some(Value::Array(types)) = schema.get("type") {
        schema.insert("type".into(), types[0].clone());
    }
    let mut description = schema
        .get("description")
        .and_then(Value::as_str)
        .map(String::from);
    if let Some(Value::Array(variants)) = schema.remove("oneOf") {
        // Only identifiers begin with their own name, and most of them have no more to say.
        for variant in &variants {
            let text = variant["description"]
                .as_str()
                .filter(|it| !it.starts_with('`'));
            if let (Some(all), Some(name), Some(text)) =
                (&mut description, variant["const"].as_str(), text)
            {
                *all += &format!(" {name}: {text}");
            }
        }
        schema.insert("type".into(), "string".into());
        schema.insert(
            "enum".into(),
            variants.iter().map(|it| it["const"].clone()).collect(),
        );
    }
    schema.extend(description.map(|it| ("description".into(), it.replace('\n', " ").into())));
    for key in ["title", "default"] {
        schema.remove(key);
    }
    match schema.get("format").and_then(Value::as_str) {
        Some("ipv4") => drop(schema.insert("pattern".into(), IPV4_PATTERN.into())),
        Some(format) if format.starts_with("uint") => {
            if format == "uint32" {
                schema.entry("maximum").or_insert(u32::MAX.into());
            }
            schema.insert("format".into(), "int64".into());
        }
        _ => {}
    }
}
