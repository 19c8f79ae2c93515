//! The result of a health check.

use serde::{Deserialize, Serialize};

/// The result of a check. Consul's catalog accepts any text, so unknown ones are kept as they are.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HealthStatus {
    Passing,
    /// Degraded. DNS still answers it, unless only passing instances are wanted.
    Warning,
    /// Failed. DNS does not answer it.
    Critical,
    /// Any other text; neither passing nor critical.
    Other(String),
}

impl HealthStatus {
    /// The text in the API.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Other(text) => text,
        }
    }
}

impl Default for HealthStatus {
    /// A check is critical until a result says otherwise.
    fn default() -> Self {
        Self::Critical
    }
}

impl From<&str> for HealthStatus {
    fn from(text: &str) -> Self {
        match text {
            "passing" => Self::Passing,
            "warning" => Self::Warning,
            "critical" => Self::Critical,
            other => Self::Other(other.to_owned()),
        }
    }
}

impl Serialize for HealthStatus {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for HealthStatus {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Ok(Self::from(text.as_str()))
    }
}
