//! Explains empty lists: an agent with access control omits what a caller may not see, so that a closed cluster looks
//! like an empty one.

use serde_json::Value;
use usher_client::{ApiClient, ClientError};

use crate::output::Output;

/// Status of requests about access control while it is off.
const ACL_DISABLED: u16 = 401;

/// Prints a hint if access control may have shortened a list.
pub async fn explain_list(is_empty: bool, client: &ApiClient, out: &mut Output) {
    if is_empty { explain_empty(client, out).await } else { explain_filtered(client, out) }
}

/// Prints a hint if an agent has said that a result is shortened.
pub fn explain_filtered(client: &ApiClient, out: &mut Output) {
    if client.has_filtered_results() {
        out.problem("The result omits what the token may not read.");
    }
}

/// Prints a hint after nothing was found, if access control may be the reason.
pub async fn explain_empty(client: &ApiClient, out: &mut Output) {
    if !client.token().is_empty() {
        return explain_filtered(client, out);
    }
    // Any caller may ask for its own token. The anonymous one is returned or refused.
    let own: Result<Value, _> = client.get(client.agent_request("/v1/acl/token/self")).await;
    let is_closed = match own {
        Ok(_) => true,
        Err(ClientError::Status { code, .. }) => code != ACL_DISABLED,
        Err(_) => false,
    };
    if is_closed {
        out.problem(
            "This cluster has ACLs enabled, so without a token the result may be incomplete. Set one with -token or \
             USHER_HTTP_TOKEN.",
        );
    }
}
