//! Every capacity and timeout of the server. `docs/reference/limits.md` lists those that a user can meet.

use std::time::Duration;

/// Open connections, in all.
pub const MAX_CONNECTIONS: usize = 512;
/// Open connections of one address, unless it is this machine's or a proxy's.
pub const MAX_CONNECTIONS_PER_ADDRESS: usize = 64;
/// How long a TLS handshake, a request's headers or its JSON body may take, and a connection may be idle.
pub const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// A request's line and headers. It also bounds the buffer of each connection.
pub const MAX_HEADER_BYTES: usize = 64 << 10;
/// A JSON body.
pub const MAX_BODY_BYTES: usize = 64 << 10;
/// A name in a path. An image's digest is the longest.
pub const MAX_NAME_BYTES: usize = 80;
/// A password, a token, or the URL of a webhook or a repository.
pub const MAX_SECRET_BYTES: usize = 4_096;
/// A host, user, path or password for SFTP or SMTP.
pub const MAX_WORD_BYTES: usize = 255;
/// An `Idempotency-Key`.
pub const MAX_KEY_BYTES: usize = 128;

/// Failed sign-ins of one address within [`LOGIN_WINDOW`].
pub const MAX_FAILED_LOGINS: u32 = 10;
pub const LOGIN_WINDOW: Duration = Duration::from_secs(60);
/// The addresses whose failures are counted separately. Further ones share a count.
pub const MAX_THROTTLED_ADDRESSES: usize = 4_096;
/// How long a browser stays signed in, unless its token ends sooner.
pub const SESSION_LIFETIME: Duration = Duration::from_hours(7 * 24);
/// With this many tokens, the API creates no more.
pub const MAX_TOKENS: usize = 256;
/// Sessions of one token. A further one ends the oldest.
pub const MAX_SESSIONS_PER_TOKEN: u32 = 32;
/// How long the link of `hearth web` is valid if nobody opens it.
pub const LINK_LIFETIME: Duration = Duration::from_mins(10);
/// How often an open stream or console checks that its token is still valid.
pub const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Tasks that run or await confirmation.
pub const MAX_TASKS: usize = 16;
/// The part of those that only an admin can start, so that nobody else can lock an admin out.
pub const ADMIN_TASKS: usize = 4;
/// The most that one other token can have.
pub const MAX_TASKS_PER_TOKEN: usize = 6;
/// How long a plan waits for its confirmation.
pub const CONFIRMATION_TIMEOUT: Duration = Duration::from_mins(10);
/// The lines of progress that a task keeps.
pub const MAX_TASK_MESSAGES: usize = 100;
/// The finished tasks that are kept, with their idempotency keys.
pub const KEPT_TASKS: u32 = 10_000;
/// The longest that a response is held back for its task, in seconds.
pub const MAX_RESPONSE_WAIT_S: u64 = 300;

/// Requests that ask the boards at the same time.
pub const MAX_QUERIES: usize = 4;
/// How long a further one waits for its turn.
pub const QUERY_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests that list the repositories of backups at the same time.
pub const MAX_LISTINGS: usize = 2;
/// How long one may take.
pub const LISTING_TIMEOUT: Duration = Duration::from_secs(60);
/// Downloads from backups at the same time. Each takes a restic process, and up to 128 MiB of its own.
pub const MAX_DOWNLOADS: usize = 2;
/// Open event streams, and open console sockets.
pub const MAX_STREAMS: usize = 128;
/// Those of one token and its sessions.
pub const MAX_STREAMS_PER_TOKEN: usize = 32;
/// How long a stream's or console's reader may be stalled.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(20);
/// Guests whose consoles are open.
pub const MAX_CONSOLES: usize = 16;
/// The output of a guest that a newly attached browser gets.
pub const SCROLLBACK_BYTES: usize = 128 << 10;
/// One WebSocket message of console input.
pub const MAX_INPUT_BYTES: usize = 64 << 10;

/// Uploads at the same time.
pub const MAX_UPLOADS: usize = 4;
/// One upload.
pub const MAX_IMAGE_BYTES: u64 = 1 << 40;
/// The disk space that uploads leave free, for the databases and everything else on that disk.
pub const RESERVED_DISK_BYTES: u64 = 256 << 20;
/// What they also leave free in the server guest, for one pass of a backup and for restic's cache.
pub const BACKUP_SCRATCH_BYTES: u64 = 1_280 << 20;

/// The events that are kept.
pub const KEPT_EVENTS: u32 = 100_000;
/// Events or tasks in one answer.
pub const MAX_PAGE: u32 = 1_000;
/// How long load is kept, in seconds.
pub const LOAD_RETENTION_S: u32 = 7 * 24 * 3_600;

/// The notifications that wait for one target. A further one drops the oldest.
pub const MAX_WAITING_NOTIFICATIONS: u32 = 100;
/// The deliveries that are kept once they no longer wait.
pub const KEPT_NOTIFICATIONS: u32 = 1_000;
/// How long a webhook or `sendmail` may take.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after a target's first failure. It doubles with each further one.
pub const FIRST_RETRY: Duration = Duration::from_secs(2);
/// The longest such pause.
pub const LONGEST_RETRY: Duration = Duration::from_mins(5);

/// The threads that serve HTTP. Whatever blocks has other threads.
pub const WORKER_THREADS: usize = 2;
/// The stack of a thread that calls the client library, which is that of a program's main thread.
pub const STACK_BYTES: usize = 8 << 20;
