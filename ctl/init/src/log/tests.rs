use proptest::collection::vec;
use proptest::prelude::*;

use super::mask::Masker;
use super::*;

#[test]
fn log_is_bounded_and_its_offsets_continue_across_boots() {
    let folder = tempfile::tempdir().unwrap();
    let mut written = Vec::new();
    for length in [5, 700_000, 700_000, 3_000_000, 1] {
        let log = Log::load(folder.path());
        let bytes: Vec<_> = (0..length).map(|it| (1 + it % 251) as u8).collect();
        log.append(&bytes);
        log.save().unwrap();
        written.extend(bytes);

        let page = lock(&Log::load(folder.path()).buffer).page(0, usize::MAX);
        assert!(page.bytes == written[page.offset as usize..]);
        assert!(page.bytes.len() >= written.len().min(MAX_LOG_BYTES - SEGMENT_BYTES as usize));
        assert!(segments(folder.path()).len() <= MAX_LOG_BYTES / SEGMENT_BYTES as usize);
    }
}

#[test]
fn torn_segment_drops_only_what_precedes_it() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("9"), "torn").unwrap();
    fs::write(folder.path().join("10"), "kept").unwrap();
    let page = Log::load(folder.path()).read(LogStart::Offset(0));
    assert_eq!(
        (page.offset, page.bytes),
        (10 * SEGMENT_BYTES, b"kept".into())
    );
}

#[test]
fn segment_that_a_crash_has_left_empty_drops_nothing() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("9"), "kept").unwrap();
    fs::write(folder.path().join("10"), "").unwrap();
    assert_eq!(Log::load(folder.path()).last_lines(0, 1), "kept");
}

#[test]
fn zeros_that_a_power_cut_has_left_are_cut_off() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("0"), "kept\n\0\0a later block").unwrap();
    let log = Log::load(folder.path());
    log.append(b"a\0b");
    log.save().unwrap();
    assert_eq!(Log::load(folder.path()).last_lines(0, 9), "kept\na b");
}

#[test]
fn failed_save_is_made_up_later() {
    let scratch = tempfile::tempdir().unwrap();
    let folder = scratch.path().join("log");
    fs::write(&folder, "in the way").unwrap();
    let log = Log::load(&folder);
    log.append(b"one");
    assert!(log.save().is_err());
    fs::remove_file(&folder).unwrap();
    log.note("two");
    log.save().unwrap();
    assert_eq!(
        Log::load(&folder).last_lines(0, 9),
        "one\nhearth-init: two\n"
    );
}

#[test]
fn tail_counts_lines_while_a_save_is_blocked() {
    let folder = tempfile::tempdir().unwrap();
    let log = Log::load(folder.path());
    let _saving = lock(&log.saved);
    let tail = |lines| String::from_utf8(log.read(LogStart::Tail(lines)).bytes).unwrap();
    log.append(b"a\nb\n");
    assert_eq!([0, 1, 9].map(tail), ["", "b\n", "a\nb\n"]);
    log.append(b"c");
    assert_eq!(tail(2), "b\nc");
    assert_eq!(log.last_lines(4, 9), "c");
    assert_eq!(log.read(LogStart::Offset(u64::MAX)).offset, 5);
}

#[test]
fn overlapping_and_cut_secrets_are_masked() {
    let mut masker = Masker::new(["hunter2", "er2go", ""]);
    assert_eq!(
        masker.mask_text(b"yes hunter2go hunting hunte"),
        "yes *** hunting ***"
    );
    assert_eq!(masker.push(b"line\nhun"), b"line\n");
    assert_eq!(masker.finish(), b"hun");
}

#[test]
fn a_short_secret_is_masked_where_it_stands_alone() {
    let masker = Masker::new(["471", "abc", "abcdef"]);
    assert_eq!(
        masker.mask_text(b"471 pin=471, 14710 4711 app:abc@db abcx ab abc"),
        "*** pin=***, 14710 4711 app:***@db abcx ab ***"
    );
}

#[test]
fn switches_and_named_settings_are_no_secrets() {
    for (name, value, expected) in [
        ("MAX_CLIENTS", "10000", false),
        ("USE_PASSWORD", "True", false),
        ("DB_PASSWORD", "10000", true),
        ("DOOR_CODE", "4711", true),
        ("HTTP_PORT", "8080", false),
        ("PUID", "1000", false),
        ("SIM_PIN", "471", true),
        ("db_password", "abc", true),
        ("DB", "horse", true),
        ("USE_TOKEN", "1", false),
        ("PASSWORD_MIN_LENGTH", "8", false),
        ("WORKERS", "4", false),
        ("CHAT_ID", "123456789", true),
        ("DATABASE_URL", "postgres://app:hunter2@db", true),
    ] {
        assert_eq!(super::mask::is_secret(name, value), expected, "{name}");
    }
}

proptest! {
    #[test]
    fn no_short_secret_stands_alone_after_any_division(
        secrets in vec("[ab]{1,5}", 1..4),
        chunks in vec("[ab ]{0,5}", 0..9),
    ) {
        let mut masker = Masker::new(&secrets);
        let whole = masker.mask_text(chunks.concat().as_bytes());
        let mut output: Vec<_> = chunks.iter().flat_map(|it| masker.push(it.as_bytes())).collect();
        output.extend(masker.finish());
        prop_assert_eq!(output, whole.as_bytes());
        prop_assert!(!whole.split(' ').any(|word| secrets.iter().any(|it| it == word)));
    }

    #[test]
    fn no_secret_survives_any_division(secrets in vec("[ab]{4,7}", 1..4), chunks in vec("[ab]{0,9}", 0..9)) {
        let mut masker = Masker::new(&secrets);
        let whole = masker.mask_text(chunks.concat().as_bytes());
        let mut output: Vec<_> = chunks.iter().flat_map(|it| masker.push(it.as_bytes())).collect();
        output.extend(masker.finish());
        prop_assert_eq!(output, whole.as_bytes());
        prop_assert!(!secrets.iter().any(|it| whole.contains(it)));
    }
}
