//! Real `curl` against receivers that work, are slow, are down or refuse; and a script in place of `sendmail`.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use base64::Engine as _;
use hearth_pack::notify::{Channel, Endpoint, Mail, NotifyTarget, WebhookFormat};
use serde_json::Value;
use tempfile::TempDir;

use crate::limits::{FIRST_RETRY, LONGEST_RETRY, MAX_WAITING_NOTIFICATIONS};
use crate::notify::courier::Courier;
use crate::notify::format::Notification;
use crate::notify::kind::Kind;
use crate::notify::message::Message;
use crate::notify::outbox::{DeliveryState, Outbox, Progress};
use crate::notify::send::send;

/// Only a receiver that never answers makes a test wait for its timeout, and that has a short one.
const TIMEOUT: Duration = Duration::from_secs(60);
const HOSTILE: &str = "a\"b\\\r\nBcc: x@y\nurl = \"z\" <!channel> *&* =?é?=";
const AS_TEXT: &str = "a\"b\\  Bcc: x@y url = \"z\" <!channel> *&* =?é?=";

struct Hook {
    folder: TempDir,
    /// The head and the body of each request.
    requests: Receiver<(String, String)>,
}

impl Hook {
    /// Answers with these statuses in turn, and then closes its port.
    fn answering(statuses: &[u16]) -> Self {
        Self::saying(statuses.iter().map(|it| (*it, "SECRET".into())).collect())
    }

    /// The same, with a body for each status.
    fn saying(answers: Vec<(u16, String)>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (hook, sender) = Self::at(&listener);
        std::thread::spawn(move || {
            for (status, text) in answers {
                let mut reader = BufReader::new(listener.accept().unwrap().0);
                let lines = (&mut reader).lines().map(Result::unwrap);
                let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
                let length = head
                    .iter()
                    .find_map(|it| it.strip_prefix("Content-Length: "));
                let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
                reader.read_exact(&mut body).unwrap();
                sender
                    .send((head.join("\n"), String::from_utf8(body).unwrap()))
                    .unwrap();
                let answer = format!(
                    "HTTP/1.1 {status} X\r\nLocation: /SECRET\r\nContent-Length: {}\r\n\r\n{text}",
                    text.len()
                );
                // curl hangs up on a long answer.
                let _ = reader.get_mut().write_all(answer.as_bytes());
            }
        });
        hook
    }

    fn at(listener: &TcpListener) -> (Self, std::sync::mpsc::Sender<(String, String)>) {
        let (folder, (sender, requests)) = (tempfile::tempdir().unwrap(), channel());
        let url = format!("http://{}/SECRET?a=[1]\n", listener.local_addr().unwrap());
        fs::write(folder.path().join("url"), url).unwrap();
        fs::write(folder.path().join("token"), "SECRET\"token\n").unwrap();
        (Self { folder, requests }, sender)
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint {
            url_file: self.folder.path().join("url"),
            token_file: Some(self.folder.path().join("token")),
        }
    }

    fn channel(&self, format: WebhookFormat) -> Channel {
        Channel::Webhook(format, self.endpoint())
    }

    fn outbox(&self) -> Outbox {
        Outbox::open(&self.folder.path().join("db")).unwrap()
    }

    fn courier(&self, channel: Channel) -> Courier {
        Courier::new(
            NotifyTarget {
                name: "hook".into(),
                channel,
            },
            TIMEOUT,
        )
    }

    #[track_caller]
    fn trouble(&self, timeout: Duration) -> String {
        let trouble = send(&self.channel(WebhookFormat::Json), &titled("t"), timeout)
            .unwrap_err()
            .trouble;
        assert!(
            !trouble.contains("SECRET") && !trouble.contains("127.0.0.1"),
            "{trouble}"
        );
        trouble
    }
}

fn titled(title: &str) -> Notification {
    let message = Message::new(Kind::BoardLost, title, &[title.into(), ".".into()]);
    Notification::new("home".into(), None, 1_800_000_000_000, message)
}

fn queue(outbox: &Outbox, titles: &[&str]) {
    let notifications: Vec<_> = titles.iter().map(|it| titled(it)).collect();
    outbox
        .commit(&Progress::default(), &notifications, &["hook"])
        .unwrap();
}

fn decoded(words: &str) -> String {
    let decode = |word: &str| {
        let encoded = word
            .strip_prefix("=?UTF-8?B?")
            .unwrap()
            .strip_suffix("?=")
            .unwrap();
        String::from_utf8(
            base64::engine::general_purpose::STANDARD
                .decode(encoded)
                .unwrap(),
        )
        .unwrap()
    };
    words.split_whitespace().map(decode).collect()
}

#[test]
fn quotes_line_ends_and_markup_stay_text_in_every_webhook() {
    let hook = Hook::answering(&[200, 204, 200]);
    let request = |format| {
        send(&hook.channel(format), &titled(HOSTILE), TIMEOUT).unwrap();
        let (head, body) = hook.requests.recv().unwrap();
        assert!(
            head.starts_with("POST /SECRET?a=[1] HTTP/1.1\n") && !head.contains("Bcc"),
            "{head}"
        );
        assert!(
            head.contains("\nAuthorization: Bearer SECRET\"token\n"),
            "{head}"
        );
        (head, body)
    };
    let json: Value = serde_json::from_str(&request(WebhookFormat::Json).1).unwrap();
    assert_eq!(
        (&json["title"], &json["kind"]),
        (&AS_TEXT.into(), &"board_lost".into())
    );
    assert_eq!(
        (&json["cluster"], &json["time"]),
        (&"home".into(), &"2027-01-15T08:00:00.000Z".into())
    );

    let (head, body) = request(WebhookFormat::Ntfy);
    let title = head
        .lines()
        .find_map(|it| it.strip_prefix("Title: "))
        .unwrap();
    assert_eq!(decoded(title), format!("home: {AS_TEXT}"));
    assert!(
        head.contains("\nPriority: urgent\n")
            && body.starts_with(&format!("{AS_TEXT}\n.\n\n2027-01-1"))
    );

    let slack: Value = serde_json::from_str(&request(WebhookFormat::Slack).1).unwrap();
    let text = slack["text"].as_str().unwrap();
    assert!(
        text.contains("&lt;!channel&gt; *&amp;*") && !text.contains('<'),
        "{text}"
    );
    assert_eq!(slack["mrkdwn"], false);
}

#[test]
fn a_mail_has_only_its_own_headers() {
    let folder = tempfile::tempdir().unwrap();
    let sendmail = folder.path().join("sendmail");
    let channel = Channel::Mail(Mail {
        to: vec!["me@example.org".into(), "root".into()],
        from: Some("hearth@example.org".into()),
        sendmail: sendmail.clone(),
    });
    let attempt = |timeout| send(&channel, &titled(HOSTILE), timeout).map_err(|it| it.trouble);
    let install = |script: &str| {
        fs::write(&sendmail, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&sendmail, fs::Permissions::from_mode(0o755)).unwrap();
    };
    assert!(attempt(TIMEOUT).unwrap_err().contains("does not start"));
    install("echo no relay >&2; exit 75");
    assert!(attempt(TIMEOUT).unwrap_err().ends_with("75): no relay"));
    install("{ echo \"$@\"; cat; } >\"$0.out\"");
    attempt(TIMEOUT).unwrap();

    let written = fs::read_to_string(sendmail.with_extension("out")).unwrap();
    let (arguments, mail) = written.split_once('\n').unwrap();
    assert_eq!(arguments, "-i -f hearth@example.org -- me@example.org root");
    let (head, body) = mail.split_once("\n\n").unwrap();
    assert!(
        head.is_ascii() && !head.contains("Bcc") && head.lines().all(|it| it.len() <= 76),
        "{head}"
    );
    let head = head.replace("\n ", " ");
    assert!(head.contains("\nTo: me@example.org, root\n"), "{head}");
    let subject = head
        .lines()
        .find_map(|it| it.strip_prefix("Subject: "))
        .unwrap();
    assert_eq!(decoded(subject), format!("home: {AS_TEXT}"));
    assert!(body.starts_with(AS_TEXT));

    install("exec sleep 60");
    assert!(
        attempt(Duration::from_millis(100))
            .unwrap_err()
            .contains("has not ended within")
    );
}

#[test]
fn a_failure_is_explained_without_the_secrets() {
    let hook = Hook::answering(&[302, 403, 404, 400, 503]);
    for expected in [
        "redirects",
        "denies access",
        "refuses the request",
        "refuses the message",
        "out of order",
    ] {
        assert!(hook.trouble(TIMEOUT).contains(expected), "{expected}");
    }
    // The kernel takes the connection, and nobody reads from it.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let hook = Hook::at(&listener).0;
    assert!(
        hook.trouble(Duration::from_millis(300))
            .contains("has not answered within 300ms")
    );
    // A connection's own end keeps its port from other tests, and does not listen.
    let connection = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let url = hook.endpoint().url_file;
    for (text, expected) in [
        (
            format!("http://{}/SECRET", connection.local_addr().unwrap()),
            "takes no connection",
        ),
        ("SECRET".into(), "holds no URL"),
        ("http://SECRET\noutput = x".into(), "must hold one line"),
    ] {
        fs::write(&url, text).unwrap();
        assert!(hook.trouble(TIMEOUT).contains(expected), "{expected}");
    }
    fs::remove_file(url).unwrap();
    assert!(hook.trouble(TIMEOUT).contains("cannot read"));
}

#[test]
fn the_queue_is_retried_in_order_and_outlasts_a_restart() {
    let hook = Hook::answering(&[503, 503, 200, 400, 200, 200]);
    let (outbox, courier) = (
        hook.outbox(),
        hook.courier(hook.channel(WebhookFormat::Json)),
    );
    queue(&outbox, &["first", "refused", "third"]);
    let pauses = [(); 2].map(|()| courier.attempt(&outbox, |_| ()).unwrap());
    assert_eq!(pauses, [FIRST_RETRY, 2 * FIRST_RETRY]);
    let status = courier.status(&outbox).unwrap();
    assert!(status.waiting == 3 && status.trouble.unwrap().contains("HTTP 503"));

    drop(outbox);
    let (outbox, courier) = (
        hook.outbox(),
        hook.courier(hook.channel(WebhookFormat::Json)),
    );
    (0..5).for_each(|_| _ = courier.attempt(&outbox, |_| ()).unwrap());
    let title = |(_, body): (String, String)| {
        serde_json::from_str::<Value>(&body).unwrap()["title"].clone()
    };
    let sent: Vec<_> = hook.requests.try_iter().map(title).collect();
    assert_eq!(
        sent,
        ["first", "first", "first", "refused", "third", "refused"]
    );
    let status = courier.status(&outbox).unwrap();
    assert_eq!((status.waiting, status.trouble), (0, None));
    let oldest = outbox.list(None, 10).unwrap().pop().unwrap();
    assert_eq!(
        (oldest.state, oldest.attempts),
        (DeliveryState::Delivered, 3)
    );
}

#[test]
fn pauses_and_the_queue_have_limits() {
    let hook = Hook::answering(&[]);
    fs::remove_file(hook.endpoint().url_file).unwrap();
    let (outbox, courier) = (
        hook.outbox(),
        hook.courier(hook.channel(WebhookFormat::Ntfy)),
    );
    queue(&outbox, &["oldest"]);
    let lines = std::cell::Cell::new(0);
    let pauses = (0..40).map(|_| {
        courier
            .attempt(&outbox, |_| lines.set(lines.get() + 1))
            .unwrap()
    });
    assert_eq!((pauses.max(), lines.get()), (Some(LONGEST_RETRY), 1));

    queue(&outbox, &["later"; MAX_WAITING_NOTIFICATIONS as usize]);
    assert_eq!(outbox.waiting("hook").unwrap(), MAX_WAITING_NOTIFICATIONS);
    let oldest = outbox.list(Some(2), 1).unwrap().remove(0);
    assert_eq!(
        (oldest.state, &*oldest.notification.message.title),
        (DeliveryState::Dropped, "oldest")
    );

    outbox.keep_only(&["other"]).unwrap();
    assert!(outbox.waiting("hook").unwrap() == 0 && outbox.progress().unwrap().is_some());
    outbox.keep_only(&[]).unwrap();
    assert!(outbox.progress().unwrap().is_none());
}

#[test]
fn a_heartbeat_is_a_get_at_its_interval() {
    let (hook, interval) = (Hook::answering(&[500, 200]), Duration::from_secs(90));
    let courier = hook.courier(Channel::Heartbeat(interval, hook.endpoint()));
    let pauses = [(); 2].map(|()| courier.attempt(&hook.outbox(), |_| ()).unwrap());
    assert_eq!(pauses, [FIRST_RETRY, interval]);
    assert!(hook.requests.recv().unwrap().0.starts_with("GET /SECRET"));
}

#[test]
fn a_refusal_with_status_200_is_a_failure() {
    for (body, expected) in [
        ("OK (not found)", "knows no such check"),
        ("OK (rate limited)\n", "too many requests"),
        (r#"{"ok":false,"msg":"SECRET"}"#, "reports a failure"),
    ] {
        let trouble = Hook::saying(vec![(200, body.into())]).trouble(TIMEOUT);
        assert!(trouble.contains(expected), "{body}: {trouble}");
    }
}

#[test]
fn any_other_answer_with_status_200_is_a_delivery() {
    let long = "x".repeat(1 << 20);
    let echo = r#"{"message":"OK (not found)","data":{"ok":false}}"#;
    for body in [
        "",
        "OK",
        "Created",
        r#"{"ok":true}"#,
        "[false]",
        echo,
        &long,
    ] {
        let hook = Hook::saying(vec![(200, body.into())]);
        send(&hook.channel(WebhookFormat::Ntfy), &titled("t"), TIMEOUT).unwrap();
    }
}

#[test]
fn a_heartbeat_that_is_rate_limited_waits_for_its_interval() {
    let hook = Hook::saying(vec![
        (200, "OK (rate limited)".into()),
        (429, String::new()),
    ]);
    let (outbox, interval) = (hook.outbox(), Duration::from_secs(90));
    let courier = hook.courier(Channel::Heartbeat(interval, hook.endpoint()));
    for _ in 0..2 {
        assert_eq!(courier.attempt(&outbox, |_| ()).unwrap(), interval);
        let trouble = courier.status(&outbox).unwrap().trouble.unwrap();
        assert!(trouble.contains("too many requests"), "{trouble}");
    }
}
