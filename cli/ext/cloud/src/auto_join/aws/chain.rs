//! The way from a profile to an access key: a source, and the roles to assume one after the other. Pure.
//!
//! A profile that names credentials which Usher cannot get is an error: the next source would be another identity.

use super::{
    profile::{AwsProfiles, ProfileSettings},
    signature::AccessKey,
    sts::IamRole,
};

/// Settings for logins that need a person.
const INTERACTIVE: [&str; 4] = ["sso_session", "sso_start_url", "login_session", "mfa_serial"];

pub(super) enum KeySource {
    Given(AccessKey),
    WebIdentity {
        role: IamRole,
        token_file: String,
    },
    /// A command for the shell.
    Process(String),
    Container,
    Instance,
    /// The container's role if there is one, or else the instance's.
    Host,
}

pub(super) struct CredentialChain {
    pub(super) source: KeySource,
    pub(super) roles: Vec<IamRole>,
}

impl CredentialChain {
    /// The chain of the selected profile.
    pub(super) fn of_profile(profiles: &AwsProfiles) -> Result<Self, String> {
        let mut name = profiles.selected();
        let mut visited = Vec::new();
        let mut roles = Vec::new();
        loop {
            let failed = |problem: &str| format!("profile {name:?} {problem}");
            let profile =
                profiles.get(name).ok_or_else(|| failed("is not in the AWS config file or credentials file"))?;
            let key = key_of(profile).map_err(failed)?;
            // The key of a source profile counts as it is. That lets a profile be its own source.
            if let (Some(key), false) = (&key, visited.is_empty()) {
                return Ok(Self { source: KeySource::Given(key.clone()), roles });
            }
            if visited.contains(&name) {
                return Err(failed("is its own source_profile, and has no access key"));
            }
            let mut role = role_of(profile);
            let needs_person = |setting: &&str| match *setting {
                "mfa_serial" => role.is_some(),
                _ => key.is_none() && !profile.contains_key("credential_process"),
            };
            if let Some(setting) = INTERACTIVE.into_iter().filter(|it| profile.contains_key(*it)).find(needs_person) {
                return Err(failed(&format!(
                    "has {setting}, which is not supported: use another profile with \"credential_process = aws \
                     configure export-credentials --format process --profile {name}\""
                )));
            }
            if let Some(next) = profile.get("source_profile") {
                roles.insert(0, role.ok_or_else(|| failed("has source_profile, but no role_arn"))?);
                visited.push(name);
                name = next;
                continue;
            }
            let source = match key {
                Some(key) => KeySource::Given(key),
                None => source_of(profile, &mut role).map_err(failed)?,
            };
            if matches!(source, KeySource::Host) && !visited.is_empty() {
                return Err(failed("is a source_profile, but has no credentials"));
            }
            roles.splice(..0, role);
            return Ok(Self { source, roles });
        }
    }
}

fn key_of(profile: &ProfileSettings) -> Result<Option<AccessKey>, &'static str> {
    let setting = |name: &str| profile.get(name).cloned();
    match (setting("aws_access_key_id"), setting("aws_secret_access_key")) {
        (Some(access_key_id), Some(secret_access_key)) => {
            Ok(Some(AccessKey { access_key_id, secret_access_key, session_token: setting("aws_session_token") }))
        }
        (None, None) => Ok(None),
        _ => Err("has only one of aws_access_key_id and aws_secret_access_key"),
    }
}

fn role_of(profile: &ProfileSettings) -> Option<IamRole> {
    let setting = |name: &str| profile.get(name).cloned();
    let arn = setting("role_arn")?;
    Some(IamRole { arn, session_name: setting("role_session_name"), external_id: setting("external_id") })
}

/// The source of a profile without an access key. A web identity takes the role.
fn source_of(profile: &ProfileSettings, role: &mut Option<IamRole>) -> Result<KeySource, &'static str> {
    if let Some(source) = profile.get("credential_source") {
        return match source.as_str() {
            "Ec2InstanceMetadata" => Ok(KeySource::Instance),
            "EcsContainer" => Ok(KeySource::Container),
            // With a key in the environment no profile is used.
            "Environment" => Err("takes its key from the environment, which lacks AWS_ACCESS_KEY_ID"),
            _ => Err("has an unknown credential_source: expected Ec2InstanceMetadata, EcsContainer or Environment"),
        };
    }
    if let Some(token_file) = profile.get("web_identity_token_file").cloned() {
        let role = role.take().ok_or("has web_identity_token_file, but no role_arn")?;
        return Ok(KeySource::WebIdentity { role, token_file });
    }
    Ok(profile.get("credential_process").cloned().map_or(KeySource::Host, KeySource::Process))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The chain of the profile `a`. Lines of the file are separated by commas, and `KEY` stands for an access key.
    fn describe(config: &str) -> String {
        let config = config.replace("KEY", "aws_access_key_id=K,aws_secret_access_key=s").replace(',', "\n");
        let chain = match CredentialChain::of_profile(&AwsProfiles::parse(&config, "", Some("a".to_owned()))) {
            Ok(chain) => chain,
            Err(problem) => return problem,
        };
        let source = match chain.source {
            KeySource::Given(key) => key.access_key_id,
            KeySource::WebIdentity { role, token_file } => format!("{token_file} for {}", role.arn),
            KeySource::Process(command) => command,
            KeySource::Container => "container".to_owned(),
            KeySource::Instance => "instance".to_owned(),
            KeySource::Host => "host".to_owned(),
        };
        chain.roles.iter().fold(source, |text, role| format!("{text} > {}", role.arn))
    }

    #[test]
    fn profiles_lead_to_a_source_and_roles() {
        for (config, expected) in [
            ("[a],region=r", "host"),
            ("[a],KEY,mfa_serial=m,sso_session=s", "K"),
            ("[a],role_arn=1,source_profile=b,[b],role_arn=2,source_profile=c,[c],KEY,role_arn=3", "K > 2 > 1"),
            ("[a],role_arn=1,source_profile=a,KEY", "K > 1"),
            ("[a],role_arn=1,source_profile=b,[b],role_arn=2,web_identity_token_file=f", "f for 2 > 1"),
            ("[a],role_arn=1,source_profile=b,[b],role_arn=2,credential_source=EcsContainer", "container > 2 > 1"),
            ("[a],role_arn=1,credential_source=Ec2InstanceMetadata", "instance > 1"),
            ("[a],credential_process=get,sso_session=s", "get"),
        ] {
            assert_eq!(describe(config), expected, "{config}");
        }
    }

    #[test]
    fn a_profile_that_cannot_be_followed_is_not_skipped() {
        for (config, expected) in [
            ("[b],KEY", "profile \"a\" is not in the AWS config file"),
            ("[a],aws_access_key_id=K", "profile \"a\" has only one of"),
            ("[a],sso_session=s", "profile \"a\" has sso_session, which is not supported: use another profile with"),
            ("[a],role_arn=1,source_profile=b,[b],sso_start_url=u", "profile \"b\" has sso_start_url"),
            ("[a],role_arn=1,mfa_serial=m,source_profile=b,[b],KEY", "profile \"a\" has mfa_serial"),
            ("[a],source_profile=b,[b],KEY", "profile \"a\" has source_profile, but no role_arn"),
            ("[a],role_arn=1,source_profile=b,[b]", "profile \"b\" is a source_profile, but has no"),
            ("[a],role_arn=1,source_profile=b,[b],role_arn=2,source_profile=a", "profile \"a\" is its own"),
            ("[a],role_arn=1,credential_source=Environment", "profile \"a\" takes its key from the environment"),
            ("[a],web_identity_token_file=f", "profile \"a\" has web_identity_token_file, but no role_arn"),
        ] {
            assert!(describe(config).starts_with(expected), "{config}: {}", describe(config));
        }
    }
}
