//! Errors as the API reports them: an HTTP status, and the same JSON as the commands print.

use axum::http::StatusCode;
use hearth_client::{Advice, Code, ConfigProblem, Error, Text};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub type ApiResult<T> = Result<T, ApiError>;

/// Why a request or a task has failed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ApiError {
    /// The kind of failure: one of the commands' error codes, or `unauthorized`, `forbidden`, `too_large` or
    /// `too_many_requests`.
    pub code: String,
    /// What went wrong, and usually what to do about it.
    pub trouble: String,
    /// The commands that `trouble` advises.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub advice: Box<[Advice]>,
    /// The mistakes in a configuration, if they are the cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<ConfigProblem>,
    /// The task that has failed, if the request got that far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<u32>,
    /// The HTTP status.
    pub status: u16,
    /// What replaces `trouble` for a token that is limited to some guests, if that names others.
    #[serde(skip)]
    pub scoped_trouble: Option<Box<str>>,
}

impl ApiError {
    pub fn new(status: StatusCode, code: &str, trouble: impl Into<Text>) -> Self {
        let (trouble, advice) = trouble.into().into_parts();
        Self {
            code: code.into(),
            trouble,
            advice: advice.into(),
            problems: Vec::new(),
            task: None,
            status: status.as_u16(),
            scoped_trouble: None,
        }
    }

    pub fn invalid(trouble: impl Into<Text>) -> Self {
        Code::InvalidRequest.error(trouble).into()
    }

    pub fn not_found(trouble: impl Into<Text>) -> Self {
        Code::NotFound.error(trouble).into()
    }

    pub fn unauthorized(trouble: impl Into<Text>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "unauthorized", trouble)
    }

    pub fn forbidden(trouble: impl Into<Text>) -> Self {
        Code::Forbidden.error(trouble).into()
    }

    pub fn too_large(trouble: impl Into<Text>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", trouble)
    }

    pub fn too_many(trouble: impl Into<Text>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many_requests", trouble)
    }

    pub fn too_slow(trouble: impl Into<Text>) -> Self {
        Self::new(StatusCode::REQUEST_TIMEOUT, Code::Timeout.as_str(), trouble)
    }

    /// A failure of the server itself, such as of its disk.
    pub fn internal(trouble: impl Into<Text>) -> Self {
        Code::Failed.error(trouble).into()
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let status = match error.code {
            Code::InvalidRequest => StatusCode::BAD_REQUEST,
            Code::Configuration | Code::File | Code::Damaged => StatusCode::UNPROCESSABLE_ENTITY,
            Code::Forbidden => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists
            | Code::Conflict
            | Code::Refused
            | Code::NoSpace
            | Code::Unsupported
            | Code::StalePlan
            | Code::Cancelled
            | Code::ConfirmationRequired => StatusCode::CONFLICT,
            Code::NoLeader | Code::Busy | Code::Unreachable | Code::Transport => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Code::Timeout => StatusCode::GATEWAY_TIMEOUT,
            Code::DiskFailed | Code::Failed | Code::Unknown => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self {
            scoped_trouble: error.message_without_listing().map(|it| it.as_str().into()),
            problems: error.problems,
            ..Self::new(status, error.code.as_str(), error.message)
        }
    }
}
