//! A relay before name servers on loopback addresses.

use hickory_proto::op::ResponseCode::{NXDomain, NoError, Refused, ServFail, YXDomain};
use tempfile::NamedTempFile;
use usher_tests::{poll::MAX_WAIT, ports::free_port};

use super::*;

/// The last bytes of the addresses.
const RELAY: u8 = 1;
const AGENT: u8 = 2;
const SLOW: u8 = 3;
const DENYING: u8 = 4;
const REFUSING: u8 = 5;
const SILENT: u8 = 6;
const STOPPED: u8 = 7;

/// Starts a name server that is known by its response code.
async fn start_server(address: SocketAddr, code: ResponseCode, delay: Duration) {
    let (udp, tcp) = (UdpSocket::bind(address).await.unwrap(), TcpListener::bind(address).await.unwrap());
    let respond = move |query: &[u8]| {
        let mut response = Message::from_vec(query).unwrap().into_response();
        response.metadata.response_code = code;
        response.to_vec().unwrap()
    };
    tokio::spawn(async move {
        let mut query = [0; 512];
        loop {
            tokio::select! {
                Ok((length, client)) = udp.recv_from(&mut query) => {
                    sleep(delay).await;
                    udp.send_to(&respond(&query[..length]), client).await.unwrap();
                }
                Ok((mut stream, _)) = tcp.accept() => {
                    sleep(delay).await;
                    let query = read_message(&mut stream).await.unwrap();
                    write_message(&mut stream, &respond(&query)).await.unwrap();
                }
            }
        }
    });
}

#[tokio::test]
async fn routed_names_go_to_the_agent_and_others_to_the_first_server_that_works() {
    let port = free_port();
    let address = |host| SocketAddr::from(([127, 0, 0, host], port));
    start_server(address(AGENT), YXDomain, Duration::ZERO).await;
    start_server(address(SLOW), NoError, Duration::from_millis(20)).await;
    start_server(address(DENYING), NXDomain, Duration::ZERO).await;
    start_server(address(REFUSING), Refused, Duration::ZERO).await;
    start_server(address(SILENT), NoError, Duration::MAX).await;
    let file = NamedTempFile::new().unwrap();
    let route = DnsRoute { domains: vec!["consul".parse().unwrap()], server: address(AGENT) };
    tokio::spawn(DnsRelay::bind_at(address(RELAY), &route, file.path().into()).await.unwrap().serve());

    let table: [(&str, &[u8], u32, ResponseCode); 8] = [
        ("web.service.CONSUL.", &[SLOW], 30, YXDomain),
        ("myconsul.", &[SLOW, DENYING], 30, NoError),
        ("consul.example.", &[DENYING, SLOW], 30, NXDomain),
        ("example.", &[STOPPED, REFUSING, SLOW], 30, NoError),
        ("example.", &[SILENT, DENYING], 2, NXDomain),
        ("example.", &[REFUSING, STOPPED], 30, Refused),
        ("example.", &[STOPPED, STOPPED, STOPPED, SLOW], 30, ServFail),
        ("example.", &[], 30, ServFail),
    ];
    for (name, servers, seconds, expected) in table {
        let lines: String = [RELAY].iter().chain(servers).map(|host| format!("nameserver 127.0.0.{host}\n")).collect();
        fs::write(&file, format!("{lines}options timeout:{seconds}\n")).unwrap();
        let question = Query::query(Name::from_ascii(name).unwrap(), RecordType::A);
        let query = Message::query().add_query(question.clone()).to_vec().unwrap();
        for transport in [RelayTransport::Udp, RelayTransport::Tcp] {
            let response = timeout(MAX_WAIT, transport.exchange(address(RELAY), &query)).await.unwrap().unwrap();
            let Message { metadata, queries, .. } = Message::from_vec(&response).unwrap();
            assert_eq!((metadata.response_code, &queries[0]), (expected, &question), "{servers:?} {transport:?}");
            assert_eq!(metadata.recursion_available, expected == YXDomain);
        }
    }
}
