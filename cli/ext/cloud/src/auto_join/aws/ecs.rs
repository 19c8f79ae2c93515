//! Addresses of the running tasks of ECS that have a tag. Only tasks with the network mode `awsvpc` have an address.

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    super::{
        cloud_api::{parse, read_pages},
        lookup_error::LookupError,
    },
    endpoint::{PROVIDER, ServiceEndpoint},
    signature::AccessKey,
};

/// Tasks that ECS describes in one request.
const MAX_TASKS: usize = 100;

/// The tasks among which to search. `None` means all.
pub(super) struct TaskScope {
    pub(super) cluster: Option<String>,
    pub(super) family: Option<String>,
}

/// A page of clusters or of tasks.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ArnPage {
    #[serde(alias = "clusterArns", alias = "taskArns")]
    arns: Vec<String>,
    next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TaskList {
    tasks: Vec<EcsTask>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct EcsTask {
    desired_status: String,
    tags: Vec<NamedValue>,
    attachments: Vec<TaskAttachment>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TaskAttachment {
    details: Vec<NamedValue>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamedValue {
    #[serde(alias = "key")]
    name: String,
    value: String,
}

pub(super) async fn find_tasks(
    endpoint: &ServiceEndpoint,
    key: &AccessKey,
    tag: &(String, String),
    scope: &TaskScope,
) -> Result<Vec<String>, LookupError> {
    let ecs = EcsClient { endpoint, key };
    let clusters = match &scope.cluster {
        Some(cluster) => vec![cluster.clone()],
        None => ecs.list("ListClusters", json!({})).await?,
    };
    let mut found = Vec::new();
    for cluster in clusters {
        let request = json!({"cluster": cluster, "family": scope.family, "desiredStatus": "RUNNING"});
        for tasks in ecs.list("ListTasks", request).await?.chunks(MAX_TASKS) {
            let request = json!({"cluster": cluster, "tasks": tasks, "include": ["TAGS"]});
            let described: TaskList = ecs.call("DescribeTasks", request).await?;
            found.extend(described.tasks.into_iter().filter_map(|task| task.into_address(tag)));
        }
    }
    Ok(found)
}

impl EcsTask {
    /// `None` if the task lacks the tag, or is being stopped.
    fn into_address(self, (key, value): &(String, String)) -> Option<String> {
        let has_tag = self.tags.iter().any(|tag| tag.name == *key && tag.value == *value);
        let mut details = self.attachments.into_iter().flat_map(|attachment| attachment.details);
        let address = details.find(|detail| detail.name == "privateIPv4Address")?;
        (has_tag && self.desired_status == "RUNNING").then_some(address.value)
    }
}

struct EcsClient<'a> {
    endpoint: &'a ServiceEndpoint,
    key: &'a AccessKey,
}

impl EcsClient<'_> {
    async fn list(&self, action: &str, request: Value) -> Result<Vec<String>, LookupError> {
        let page = |next: Option<String>| {
            let mut request = request.clone();
            if let Value::Object(fields) = &mut request {
                fields.insert("nextToken".to_owned(), next.into());
            }
            async move {
                let page: ArnPage = self.call(action, request).await?;
                Ok((page.arns, page.next_token.filter(|next| !next.is_empty()).map(Some)))
            }
        };
        read_pages(PROVIDER, None, page).await
    }

    /// Fields of the request that are `null` are left out.
    async fn call<T: DeserializeOwned>(&self, action: &str, mut request: Value) -> Result<T, LookupError> {
        if let Value::Object(fields) = &mut request {
            fields.retain(|_, value| !value.is_null());
        }
        let target = format!("AmazonEC2ContainerServiceV20141113.{action}");
        let headers = [("content-type", "application/x-amz-json-1.1"), ("x-amz-target", target.as_str())];
        let response = self.endpoint.post(Some(self.key), &headers, &request.to_string()).await;
        parse(&response.map_err(|error| error.in_step(action))?)
    }
}
