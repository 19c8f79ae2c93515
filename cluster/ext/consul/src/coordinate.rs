//! `/v1/coordinate/…`: the network coordinates of nodes. Clients compute round-trip times from them.

use std::sync::Arc;

use http::StatusCode;
use usher_catalog::{CatalogState, CoordinateEntry, Topic};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::{AgentContext, ItemPermission, RequestContext},
    list_read, query,
    reply::{ApiError, Reply},
};
use usher_model::{
    api::{DatacenterCoordinates, NodeCoordinate},
    coordinate::{Coordinate, DIMENSIONS},
    permission::{Permission, Resource},
};

/// `GET /v1/coordinate/nodes`.
pub(crate) async fn nodes(cx: RequestContext) -> Result<Reply, ApiError> {
    let index_of = |state: &CatalogState| state.coordinates().index;
    let reply = list_read::read(cx, Topic::Coordinates, index_of, |cx, state| {
        Reply::json(&views(cx, state.coordinates().value))
    });
    Ok(reply.await?.without_cache())
}

/// `GET /v1/coordinate/node/:node`. Returns 404 for a node without coordinates, which a client can block on.
pub(crate) async fn node(cx: RequestContext) -> Result<Reply, ApiError> {
    cx.authorize(&Permission::read(Resource::Node, &cx.path_param))?;
    let (entries, meta) = query::read(&cx, Topic::Coordinates, |state| state.node_coordinates(&cx.path_param)).await?;
    let views = views(&cx, entries);
    let reply = if views.is_empty() { Reply::empty().with_status(StatusCode::NOT_FOUND) } else { Reply::json(&views)? };
    Ok(reply.with_meta(meta.without_cache()))
}

/// The coordinates that match `?segment=` and that the caller may read.
fn views(cx: &RequestContext, mut entries: Vec<Arc<CoordinateEntry>>) -> Vec<NodeCoordinate> {
    if cx.params.has("segment") {
        entries.retain(|entry| entry.segment == cx.params.value("segment"));
    }
    cx.retain_readable(&mut entries, |entry| ItemPermission::node(&entry.node));
    entries.iter().map(|entry| node_coordinate(entry)).collect()
}

/// `GET /v1/coordinate/datacenters`: the servers' coordinates in the WAN pool.
pub(crate) async fn datacenters(cx: AgentContext) -> Result<Reply, ApiError> {
    let datacenters = cx.api.agent.pools().coordinates_wan().await;
    let nearest_first = cx.api.agent.datacenters().await;
    let views: Vec<_> = nearest_first
        .iter()
        .filter_map(|name| datacenters.get_key_value(name))
        .map(|(datacenter, servers)| DatacenterCoordinates {
            datacenter: datacenter.clone(),
            area_id: "wan".to_owned(),
            coordinates: servers.iter().map(node_coordinate).collect(),
        })
        .collect();
    Reply::json(&views)
}

/// `PUT /v1/coordinate/update`, for nodes without an agent. The catalog has the coordinate some seconds later.
pub(crate) async fn update(cx: RequestContext) -> Result<Reply, ApiError> {
    let update = parse_update(&cx.body).map_err(ApiError::decode_failed)?;
    cx.authorize(&Permission::write(Resource::Node, &update.node))?;
    let datacenter = cx.datacenter()?;
    let Some(coordinate) = update.coordinate.filter(Coordinate::is_valid) else {
        return Err(ApiError::internal("incompatible coordinate"));
    };
    let update = CoordinateEntry { node: update.node.into(), segment: update.segment, coordinate };
    datacenter.update_coordinate(update).await?;
    Ok(Reply::empty())
}

/// The body of an update. `coordinate` is `None` if its vector has the wrong number of dimensions.
#[derive(Debug, PartialEq)]
struct CoordinateUpdateBody {
    node: String,
    segment: String,
    coordinate: Option<Coordinate>,
}

fn parse_update(bytes: &[u8]) -> Result<CoordinateUpdateBody, BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "CoordinateUpdateRequest")?;
    let node = fields.string("Node")?;
    let segment = fields.string("Segment")?;
    let coordinate = fields.object("Coord")?.map(coordinate).transpose()?.flatten();
    // `?dc=` selects the datacenter, and the token comes in a header.
    fields.ignore(&["Datacenter", "WriteRequest"]);
    fields.finish()?;
    Ok(CoordinateUpdateBody { node, segment, coordinate })
}

fn coordinate(mut fields: BodyFields) -> Result<Option<Coordinate>, BodyError> {
    let vec: Result<[f64; DIMENSIONS], _> = fields.floats("Vec")?.try_into();
    let error = fields.float("Error")?;
    let adjustment = fields.float("Adjustment")?;
    let height = fields.float("Height")?;
    fields.finish()?;
    Ok(vec.ok().map(|vec| Coordinate { vec, error, adjustment, height }))
}

fn node_coordinate(CoordinateEntry { node, segment, coordinate }: &CoordinateEntry) -> NodeCoordinate {
    NodeCoordinate { node: node.to_string(), segment: segment.clone(), coord: (*coordinate).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies() {
        let read = |text: &str| parse_update(text.as_bytes()).map_err(|error| error.to_string());
        let update = read(r#"{"node":"a","coord":{"vec":[1,0,0,0,0,0,0,0.5],"error":0.1,"height":1e-5}}"#).unwrap();
        let expected =
            Coordinate { vec: [1.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.5], error: 0.1, adjustment: 0.0, height: 1e-5 };
        assert_eq!(
            update,
            CoordinateUpdateBody { node: "a".into(), segment: String::new(), coordinate: Some(expected) }
        );
        for other in [r#"{"Coord":{"Vec":[1,2]}}"#, r#"{"Node":"a"}"#, "{}"] {
            assert_eq!(read(other).unwrap().coordinate, None, "{other}");
        }
        for (text, problem) in [
            ("", "EOF"),
            (r#"{"Nope":1}"#, "json: unknown field \"Nope\""),
            (
                r#"{"Coord":{"Vec":["x"]}}"#,
                "json: cannot unmarshal string into field CoordinateUpdateRequest.Coord.Vec of type float64",
            ),
        ] {
            assert_eq!(read(text), Err(problem.to_owned()), "{text}");
        }
    }
}
