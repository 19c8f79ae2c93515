//! `/v1/acl/token…`, and `/v1/acl/bootstrap` for the first token.

use std::{sync::Arc, time::Duration};

use http::StatusCode;
use usher_catalog::{
    CatalogState, Indexed,
    acl::{AclChange, AclPolicy, AclToken, Secret},
    command::CommandRefusal,
};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    reply::{ApiError, Reply},
};
use usher_model::{
    ServiceName,
    permission::{Permission, Resource},
};
use usher_platform::clock::unix_millis;
use usher_syntax::duration;
use uuid::Uuid;

use super::{
    forward_to_primary,
    links::{AclLinks, ResolvedLinks},
    milliseconds, not_found,
    object::{self, AclObject},
    parse_id, views,
};

/// The shortest lifetime of a token that expires.
const MIN_LIFETIME: Duration = Duration::from_secs(60);
/// The longest lifetime of a token that expires.
const MAX_LIFETIME: Duration = Duration::from_hours(24);

/// `GET /v1/acl/tokens`. `?policy=`, `?role=`, `?authmethod=` and `?servicename=` select tokens that have these.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    let given = |name| Some(cx.params.value(name)).filter(|value| !value.is_empty());
    let policy = given("policy").map(parse_id).transpose()?;
    let role = given("role").map(parse_id).transpose()?;
    let method = given("authmethod").map(str::to_owned);
    let service = given("servicename").map(ServiceName::from);
    let is_wanted = move |token: &AclToken| {
        policy.is_none_or(|policy| token.policies.contains(&policy))
            && role.is_none_or(|role| token.roles.contains(&role))
            && method.as_ref().is_none_or(|method| token.method == *method)
            && service.as_ref().is_none_or(|service| token.services.iter().any(|it| it.name == *service))
    };
    let reply = super::read_list(cx, move |cx, state| {
        let (tokens, with_secret) = (state.tokens().value, may_see_secrets(cx));
        let views = tokens.iter().filter(|token| is_wanted(token)).map(|token| views::token(token, state, with_secret));
        Reply::json(&views.collect::<Vec<_>>())
    });
    reply.await
}

fn may_see_secrets(cx: &RequestContext) -> bool {
    cx.authorizer.may(&Permission::write(Resource::Acl, ""))
}

/// `GET /v1/acl/token/self`. Every token may read itself, its secret included.
pub(crate) async fn read_own(cx: RequestContext) -> Result<Reply, ApiError> {
    let accessor = cx.authorizer.accessor().unwrap_or(AclToken::ANONYMOUS);
    object::read_found(&cx, &accessor.to_string(), |state| state.token(&accessor)).await
}

/// `GET /v1/acl/token/:accessor`. `?expanded` adds the policies and roles behind its links.
pub(crate) async fn read(cx: RequestContext) -> Result<Reply, ApiError> {
    if cx.path_param.is_empty() {
        return Err(ApiError::bad_request("Missing token ID"));
    }
    object::read::<AclToken>(cx).await
}

/// The body of a token request.
struct TokenBody {
    accessor: String,
    secret: String,
    description: Option<String>,
    links: AclLinks,
    local: Option<bool>,
    /// In nanoseconds.
    ttl: i64,
    /// In milliseconds since 1970.
    expiration_time: Option<i64>,
}

fn decode(bytes: &[u8]) -> Result<TokenBody, BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "Token")?;
    let accessor = fields.string("AccessorID")?;
    let secret = fields.string("SecretID")?;
    let description = fields.take("Description");
    let description = match description {
        None => None,
        Some(serde_json::Value::String(text)) => Some(text),
        Some(other) => return Err(fields.mismatch("Description", &other, "string")),
    };
    let links = AclLinks::of_token(&mut fields)?;
    let local = match fields.take("Local") {
        None => None,
        Some(serde_json::Value::Bool(local)) => Some(local),
        Some(other) => return Err(fields.mismatch("Local", &other, "bool")),
    };
    let until = match fields.string("ExpirationTime")?.as_str() {
        "" | "0001-01-01T00:00:00Z" => None,
        text => {
            let time = text.parse::<jiff::Timestamp>();
            Some(time.map_err(|error| BodyError::Syntax(format!("ExpirationTime {text:?}: {error}")))?.as_millisecond())
        }
    };
    let ttl = fields.duration("ExpirationTTL")?;
    // Fields of a GET reply that clients send back.
    fields.ignore(&["ID", "AuthMethod", "CreateTime", "Hash", "CreateIndex", "ModifyIndex"]);
    fields.finish()?;
    Ok(TokenBody { accessor, secret, description, links, local, ttl, expiration_time: until })
}

fn parse_body(cx: &RequestContext) -> Result<TokenBody, ApiError> {
    decode(&cx.body).map_err(object::decoding_failed::<AclToken>)
}

/// The ID that the caller chose, or a random one if `text` is empty. IDs up to `0xFFFF` are refused: built-in objects
/// have such.
fn parse_or_new_id(text: &str, field: &str) -> Result<Uuid, ApiError> {
    if text.is_empty() {
        return Ok(Uuid::new_v4());
    }
    let wrong = || ApiError::internal(format!("Invalid Token: {field} is not a valid UUID"));
    Uuid::try_parse(text).ok().filter(|id| text.len() == 36 && id.as_u128() > 0xFFFF).ok_or_else(wrong)
}

/// Validates `ExpirationTTL` and `ExpirationTime`. Returns the time of expiry, or `None` if the token has none.
fn expiration(ttl: i64, until: Option<i64>, now: u64) -> Result<Option<u64>, ApiError> {
    let wrong = |text: String| Err(ApiError::internal(text));
    if ttl != 0 && until.is_some() {
        return wrong("Token Expiration TTL and Expiration Time cannot both be set".to_owned());
    }
    if ttl < 0 {
        let ttl = duration::format(duration::from_nanos(ttl.saturating_neg()));
        return wrong(format!("Token Expiration TTL '-{ttl}' should be > 0"));
    }
    let from_now = match (ttl, until) {
        (0, None) => return Ok(None),
        (0, Some(until)) => match u64::try_from(until).ok().and_then(|until| until.checked_sub(now)) {
            Some(left) => Duration::from_millis(left),
            None => return wrong("ExpirationTime cannot be before CreateTime".to_owned()),
        },
        (ttl, _) => duration::from_nanos(ttl),
    };
    let format_duration = duration::format;
    if from_now < MIN_LIFETIME {
        return wrong(format!(
            "ExpirationTime cannot be less than {} in the future (was {})",
            format_duration(MIN_LIFETIME),
            format_duration(from_now)
        ));
    }
    if from_now > MAX_LIFETIME {
        return wrong(format!(
            "ExpirationTime cannot be more than {} in the future (was {})",
            format_duration(MAX_LIFETIME),
            format_duration(from_now)
        ));
    }
    Ok(Some(now + milliseconds(from_now)))
}

/// `PUT /v1/acl/token`.
pub(crate) async fn create(cx: RequestContext) -> Result<Reply, ApiError> {
    let given = parse_body(&cx)?;
    let local = given.local.unwrap_or_default();
    if !local && let Some(reply) = forward_to_primary(&cx, "PUT", "/v1/acl/token").await? {
        return Ok(reply);
    }
    let datacenter = cx.datacenter()?;
    let created = unix_millis();
    let accessor = parse_or_new_id(&given.accessor, "AccessorID")?;
    let secret = Secret::new(parse_or_new_id(&given.secret, "SecretID")?.to_string());
    let until = expiration(given.ttl, given.expiration_time, created)?;
    let ResolvedLinks { policies, roles, services, nodes, templates } =
        given.links.resolve(&datacenter.catalog().state(), "token")?;
    let description = given.description.unwrap_or_default();
    let token = AclToken {
        accessor,
        secret,
        description,
        policies,
        roles,
        services,
        nodes,
        templates,
        local,
        created,
        until,
        ..AclToken::default()
    };
    object::put::<AclToken>(&cx, accessor, AclChange::CreateToken(Box::new(token))).await
}

/// `PUT /v1/acl/token/:accessor` changes the token; `…/clone` creates a copy.
pub(crate) async fn update(cx: RequestContext) -> Result<Reply, ApiError> {
    match cx.path_param.strip_suffix("/clone") {
        Some(accessor) => clone_token(&cx, parse_id(accessor)?).await,
        None => replace_token(&cx, parse_id(&cx.path_param)?).await,
    }
}

/// Finds a token to change. If it is not local and the primary is another datacenter, returns the primary's reply
/// instead.
async fn find_or_forward(
    cx: &RequestContext,
    method: &str,
    path: &str,
    accessor: Uuid,
) -> Result<Result<std::sync::Arc<AclToken>, Reply>, ApiError> {
    let found = cx.datacenter()?.catalog().load().token(&accessor).value;
    if !found.as_ref().is_some_and(|token| token.local)
        && let Some(reply) = forward_to_primary(cx, method, path).await?
    {
        return Ok(Err(reply));
    }
    found.map(Ok).ok_or_else(|| ApiError::internal(format!("Cannot find token {:?}", accessor.to_string())))
}

async fn replace_token(cx: &RequestContext, accessor: Uuid) -> Result<Reply, ApiError> {
    let given = parse_body(cx)?;
    if !given.accessor.is_empty() && !given.accessor.eq_ignore_ascii_case(&cx.path_param) {
        return Err(ApiError::bad_request("Token Accessor ID in URL and payload do not match"));
    }
    let known = match find_or_forward(cx, "PUT", &format!("/v1/acl/token/{accessor}"), accessor).await? {
        Ok(known) => known,
        Err(reply) => return Ok(reply),
    };
    if !given.secret.is_empty() && given.secret != known.secret.reveal() {
        return Err(ApiError::internal("Changing a tokens SecretID is not permitted"));
    }
    if given.local.is_some_and(|local| local != known.local) {
        return Err(ApiError::internal(format!("cannot toggle local mode of {accessor}")));
    }
    let until = known.until.and_then(|until| i64::try_from(until).ok());
    if given.ttl != 0 || given.expiration_time.is_some() && given.expiration_time != until {
        return Err(ApiError::internal(format!("Cannot change expiration time of {accessor}")));
    }
    let datacenter = cx.datacenter()?;
    let ResolvedLinks { policies, roles, services, nodes, templates } =
        given.links.resolve(&datacenter.catalog().state(), "token")?;
    let is_management = |policies: &[Uuid]| policies.contains(&AclPolicy::MANAGEMENT);
    if cx.authorizer.accessor() == Some(accessor) && is_management(&known.policies) && !is_management(&policies) {
        return Err(ApiError::internal(
            "Removing global-management from the request's authorization token is not permitted",
        ));
    }
    let description = given.description.unwrap_or_default();
    let next = AclToken { description, policies, roles, services, nodes, templates, ..AclToken::clone(&known) };
    object::put::<AclToken>(cx, accessor, AclChange::UpdateToken(Box::new(next))).await
}

async fn clone_token(cx: &RequestContext, accessor: Uuid) -> Result<Reply, ApiError> {
    let description = match cx.body.is_empty() {
        true => None,
        false => parse_body(cx)?.description,
    };
    let known = match find_or_forward(cx, "PUT", &format!("/v1/acl/token/{accessor}/clone"), accessor).await? {
        Ok(known) => known,
        Err(reply) => return Ok(reply),
    };
    if !known.method.is_empty() {
        return Err(ApiError::internal("Cannot clone a token created from an auth method"));
    }
    let description = description.filter(|text| !text.is_empty()).unwrap_or_else(|| known.description.clone());
    let copy = AclToken {
        accessor: Uuid::new_v4(),
        secret: Secret::new(Uuid::new_v4().to_string()),
        description,
        created: unix_millis(),
        ..AclToken::clone(&known)
    };
    let accessor = copy.accessor;
    object::put::<AclToken>(cx, accessor, AclChange::CreateToken(Box::new(copy))).await
}

impl AclObject for AclToken {
    type Key = Uuid;
    const KIND: &'static str = "token";
    const TYPE_NAME: &'static str = "Token";

    fn is_global(state: &CatalogState, key: &Uuid) -> bool {
        !state.token(key).value.is_some_and(|token| token.local)
    }

    fn find(state: &CatalogState, key: &Uuid) -> Indexed<Option<Arc<Self>>> {
        state.token(key)
    }

    fn reply(&self, cx: &RequestContext, state: &CatalogState) -> Result<Reply, ApiError> {
        // Every token may read its own secret at `self`, which has no key in its path.
        let is_own = cx.authorizer.accessor().unwrap_or(Self::ANONYMOUS) == self.accessor && cx.path_param.is_empty();
        let with_secret = is_own || may_see_secrets(cx);
        match cx.params.has("expanded") {
            true => Reply::json(&views::expanded_token(self, state, with_secret, cx.authorizer.settings())),
            false => Reply::json(&views::token(self, state, with_secret)),
        }
    }

    fn deletion(cx: &RequestContext, key: &Uuid) -> Result<AclChange, ApiError> {
        if *key == Self::ANONYMOUS {
            return Err(ApiError::internal("Delete operation not permitted on the anonymous token"));
        }
        if cx.authorizer.accessor() == Some(*key) {
            return Err(ApiError::internal("Deletion of the request's authorization token is not permitted"));
        }
        Ok(AclChange::DeleteTokens(vec![*key]))
    }
}

/// `PUT /v1/acl/bootstrap` creates the first token, which has all permissions. The caller may choose its secret.
pub(crate) async fn bootstrap(cx: RequestContext) -> Result<Reply, ApiError> {
    let datacenter = cx.datacenter()?;
    if let Some(primary) = datacenter.remote_primary() {
        return Err(ApiError::internal(format!(
            "The first token must be created in the primary datacenter, {primary:?}"
        )));
    }
    let decode = |error: BodyError| ApiError::bad_request(format!("failed to decode body: {error}"));
    let secret = match cx.body.is_empty() {
        true => String::new(),
        false => {
            let mut fields = BodyFields::of(body::parse(&cx.body).map_err(decode)?, "body").map_err(decode)?;
            let secret = fields.string("BootstrapSecret").map_err(decode)?;
            fields.finish().map_err(decode)?;
            secret
        }
    };
    let token = AclToken {
        accessor: Uuid::new_v4(),
        secret: Secret::new(parse_or_new_id(&secret, "BootstrapSecret")?.to_string()),
        description: "Bootstrap Token (Global Management)".to_owned(),
        policies: vec![usher_catalog::acl::AclPolicy::MANAGEMENT],
        created: unix_millis(),
        ..AclToken::default()
    };
    let accessor = token.accessor;
    match datacenter.bootstrap_acl(token).await?.outcome {
        Ok(_) => {}
        Err(refusal @ CommandRefusal::BootstrapUsed { .. }) => {
            return Err(ApiError::new(StatusCode::FORBIDDEN, refusal.to_string()));
        }
        Err(refusal) => return Err(ApiError::from(refusal)),
    }
    let state = datacenter.catalog().state();
    let token = state.token(&accessor).value.ok_or_else(|| not_found("token", &accessor.to_string()))?;
    Reply::json(&views::bootstrap_token(&token, &state))
}

#[cfg(test)]
mod tests {
    use super::expiration;

    #[test]
    fn tokens_end_between_a_minute_and_a_day_from_now() {
        const SECOND: i64 = 1_000_000_000;
        let now = 1_800_000_000_000;
        let expires = |ttl, until| expiration(ttl, until, now).map_err(|failure| failure.message);
        assert_eq!(expires(0, None), Ok(None));
        assert_eq!(expires(90 * SECOND, None), Ok(Some(now + 90_000)));
        assert_eq!(expires(0, Some(1_800_000_060_000)), Ok(Some(now + 60_000)));
        for (ttl, until, problem) in [
            (5 * SECOND, None, "ExpirationTime cannot be less than 1m0s in the future (was 5s)"),
            (25 * 3600 * SECOND, None, "ExpirationTime cannot be more than 24h0m0s in the future (was 25h0m0s)"),
            (-60 * SECOND, None, "Token Expiration TTL '-1m0s' should be > 0"),
            (i64::MIN, None, "Token Expiration TTL '-2562047h47m16.854775807s' should be > 0"),
            (0, Some(-5), "ExpirationTime cannot be before CreateTime"),
            (0, Some(1_700_000_000_000), "ExpirationTime cannot be before CreateTime"),
            (SECOND, Some(1), "Token Expiration TTL and Expiration Time cannot both be set"),
        ] {
            assert_eq!(expires(ttl, until), Err(problem.to_owned()));
        }
    }
}
