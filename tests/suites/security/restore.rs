//! Snapshots in a secured cluster: who belongs to it never goes back in time.

use std::fs;

use serde_json::json;
use usher_tests::{binary::usher, http::Request};

use super::closed_cluster::ClosedCluster;

fn save(cluster: &ClosedCluster) -> String {
    let file = cluster.directory.path().join("backup.snap").display().to_string();
    cluster.run(&["snapshot", "save", &file]);
    file
}

#[test]
fn a_restore_keeps_the_members_and_lists_the_tokens_that_come_back() {
    let cluster = ClosedCluster::start();
    let _lost = cluster.join("lost", &cluster.ticket(&[]));
    let (ticket, [accessor, secret]) = (cluster.ticket(&[]), cluster.user_token("backups"));
    let former = [cluster.token(), cluster.host_token("s1"), cluster.host_token("lost")];
    let file = save(&cluster);
    let later = cluster.join("later", &ticket);
    cluster.run(&["secure", "revoke", "lost"]);
    cluster.run(&["secure", "rotate"]);
    later.put_ok(&format!("/v1/agent/service/register?token={}", cluster.token()), &json!({"Name": "web", "Port": 80}));
    let delete = Request::new("DELETE", &format!("/v1/acl/token/{accessor}?token={}", cluster.token()));
    assert_eq!(cluster.server.http().send(&delete).unwrap().status, 200);

    let restored = cluster.run_at(&later, &["snapshot", "restore", &file]);
    assert!(restored.code == 0 && restored.err().contains(&format!("token {accessor} \"backups\"")), "{restored:?}");
    assert!(cluster.is_valid(&secret) && cluster.is_valid(&cluster.token()));
    assert_eq!(former.map(|token| cluster.is_valid(&token)), [false; 3]);
    cluster.wait_until_it_works("later", &later);
    cluster.wait_for_instances("web", 1);
    assert_eq!(cluster.run(&["secure", "ticket", "-list"]).trim(), "No tickets", "it was used");
    assert_eq!(cluster.get("/v1/operator/rotation")["Revoked"], json!(["lost"]));
}

#[test]
fn a_restore_names_the_tokens_that_it_removes() {
    let cluster = ClosedCluster::start();
    let [kept, _] = cluster.user_token("backups");
    let file = save(&cluster);
    let _host = cluster.join("c1", &cluster.ticket(&[]));
    let [other, _] = cluster.user_token("reports");
    let token = json!({"Description": "deploy", "ServiceIdentities": [{"ServiceName": "shop"}]});
    let token = cluster.server.put(&format!("/v1/acl/token?token={}", cluster.token()), &token).json();

    let said = cluster.run_at(&cluster.server, &["snapshot", "restore", &file]).err();
    let lost = [
        format!("    token {} \"deploy\", service shop", token["AccessorID"].as_str().unwrap()),
        format!("    token {other} \"reports\", policy global-management"),
    ];
    assert!(said.contains("missing from DNS") && !said.contains(&kept), "{said}");
    let listed: Vec<&str> = said.lines().filter(|line| line.starts_with("    token ")).collect();
    assert_eq!(listed, lost, "the host keeps its token");
}

#[test]
fn a_new_cluster_says_what_it_takes() {
    let first = ClosedCluster::start();
    drop(first.join("c1", &first.ticket(&[])));
    let ([_, of_user], of_host, file) = (first.user_token("backups"), first.host_token("c1"), save(&first));

    let clone = ClosedCluster::start();
    let said = clone.run(&["snapshot", "restore", &file]);
    assert!(said.contains("Restored user tokens (1)") && said.contains("need tickets"), "{said}");
    assert_eq!(
        [&clone.token(), &of_user, &first.token(), &of_host].map(|it| clone.is_valid(it)),
        [true, true, false, false]
    );

    // All servers are lost, and the backup has `secure/`.
    let directory = tempfile::tempdir().unwrap();
    let [from, to] = [first.directory.path(), directory.path()].map(|path| path.join("s1/secure"));
    fs::create_dir_all(&to).unwrap();
    for name in fs::read_dir(&from).unwrap().map(|entry| entry.unwrap().file_name()) {
        fs::copy(from.join(&name), to.join(&name)).unwrap();
    }
    let successor = ClosedCluster::start_in(directory, usher().to_owned(), json!({}));
    let said = successor.run(&["snapshot", "restore", &file]);
    assert!(said.contains("Restored host tokens, tickets and revocations (1)"), "{said}");
    assert_eq!([&first.token(), &of_user, &of_host].map(|it| successor.is_valid(it)), [true; 3]);
}
