//! Formats of results: text for people, or JSON for programs.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, ser::PrettyFormatter};
use usher_client::settings::process_environment;

use super::CommandError;
use crate::output::Output;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum OutputFormat {
    #[default]
    Pretty,
    Json,
}

/// Columns of tables. Scripts select them by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableColumns {
    /// Columns of current versions of Consul.
    Current,
    /// Columns of Consul 1.8.
    Consul18,
}

impl TableColumns {
    /// Reads the choice from `USHER_COMPAT`.
    pub fn from_env() -> Result<Self, CommandError> {
        match process_environment("USHER_COMPAT").unwrap_or_default().as_str() {
            "" => Ok(Self::Current),
            "1.8" => Ok(Self::Consul18),
            other => Err(CommandError::Usage(format!("USHER_COMPAT cannot be {other:?}: it is \"1.8\" or not set"))),
        }
    }
}

/// Flag for the format of a result.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub struct FormatFlags {
    /// Format of the result: pretty (the default) or json.
    #[arg(
        long,
        value_name = "format",
        value_enum,
        default_value_t,
        hide_default_value = true,
        hide_possible_values = true
    )]
    format: OutputFormat,
}

impl FormatFlags {
    /// Whether the format is JSON.
    pub fn is_json(self) -> bool {
        self.format == OutputFormat::Json
    }

    /// Prints a result if the format is JSON. Returns whether it is.
    pub fn print_if_json<T: Serialize + ?Sized>(self, out: &mut Output, result: &T) -> Result<bool, CommandError> {
        if self.is_json() {
            out.line(pretty_json(result, "    ")?)?;
        }
        Ok(self.is_json())
    }

    /// Parses a response for formatting. `None` if it was printed as JSON.
    pub fn print_or_parse<T: DeserializeOwned>(
        self,
        out: &mut Output,
        response: Value,
    ) -> Result<Option<T>, CommandError> {
        if self.print_if_json(out, &response)? {
            return Ok(None);
        }
        let unreadable = |error| CommandError::Other(format!("the agent's response cannot be parsed: {error}"));
        serde_json::from_value(response).map(Some).map_err(unreadable)
    }
}

/// Formats JSON with line breaks and indentation.
pub fn pretty_json<T: Serialize + ?Sized>(value: &T, indent: &str) -> Result<String, CommandError> {
    let mut text = Vec::new();
    let formatter = PrettyFormatter::with_indent(indent.as_bytes());
    let written = value.serialize(&mut serde_json::Serializer::with_formatter(&mut text, formatter));
    let failed = |error: &dyn std::fmt::Display| CommandError::Other(format!("cannot write JSON: {error}"));
    written.map_err(|error| failed(&error))?;
    String::from_utf8(text).map_err(|error| failed(&error))
}
