//! Single fields of the tool's JSON, for tests that need no more of it.

/// The values of all fields called `name`, in their order and as they stand: numbers, or texts in their quotes that
/// have no comma or bracket.
pub fn values<'a>(json: &'a str, name: &str) -> Vec<&'a str> {
    let key = format!("\"{name}\":");
    let value = |rest: &'a str| rest.split([',', '}', ']']).next().map(str::trim);
    json.split(&key).skip(1).filter_map(value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_one_name_are_found() {
        let json = r#"{"ok":true,"pid":7,"boards":[{"pid": 8},{"pid":9,"name":"beta"}]}"#;
        assert_eq!(values(json, "pid"), ["7", "8", "9"]);
        assert_eq!(values(json, "name"), ["\"beta\""]);
        assert!(values(json, "lab").is_empty());
    }
}
