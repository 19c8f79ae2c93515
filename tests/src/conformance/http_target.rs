//! The HTTP server for the health checks of a case. The path selects the response:
//!
//! | path | response |
//! |---|---|
//! | `/warn` `/fail` `/notfound` `/created` | 429, 500, 404, 201 |
//! | `/moved` | 302 to `/fail` |
//! | `/big` | 8,000 bytes |
//! | `/slow` | 200 after 1.5 seconds |
//! | `/set/NAME/CODE`, `/get/NAME` | `get` responds with the code given to `set` |
//! | `/only/METHOD/HEADER/VALUE` | 200 if the method and the header match, else 400 |
//! | `/body/TEXT` | 200 if the request has this body, else 400 |
//! | `/agent` | the request's User-Agent |
//! | anything else | 200 |

use std::{collections::HashMap, time::Duration};

use crate::backends::http::{HttpBackend, HttpBehavior, ReceivedRequest};

const SLOW: Duration = Duration::from_millis(1500);

pub(super) fn start(port: u16) -> HttpBackend {
    let server = HttpBackend::start_at(port);
    let mut codes = HashMap::new();
    server.set_script(move |request| answer(&mut codes, request));
    server
}

/// `codes` has the status codes that were set with `/set`, by name.
fn answer(codes: &mut HashMap<String, u16>, request: &ReceivedRequest) -> HttpBehavior {
    let header_value = |name: &str| request.headers.get(&name.to_lowercase()).map(String::as_str);
    let matched = |is: bool| if is { (200, "matched".to_owned()) } else { (400, "not matched".to_owned()) };
    let parts: Vec<&str> = request.target.split('/').skip(1).collect();
    let (status, text) = match parts[..] {
        ["warn"] => (429, "too many".to_owned()),
        ["fail"] => (500, "broken".to_owned()),
        ["notfound"] => (404, "nothing here".to_owned()),
        ["created"] => (201, "made".to_owned()),
        ["moved"] => return HttpBehavior::Redirect("/fail".to_owned()),
        ["big"] => (200, "0123456789".repeat(800)),
        ["slow"] => return HttpBehavior::Delay(SLOW),
        ["set", name, code] => {
            codes.insert(name.to_owned(), code.parse().unwrap_or(500));
            (200, "ok".to_owned())
        }
        ["get", name] => {
            let code = codes.get(name).copied().unwrap_or(200);
            (code, format!("code {code}"))
        }
        ["only", method, header, value] => matched(request.method == method && header_value(header) == Some(value)),
        ["body", text] => matched(request.body == text.as_bytes()),
        ["agent"] => (200, header_value("User-Agent").unwrap_or_default().to_owned()),
        _ => (200, "ok".to_owned()),
    };
    HttpBehavior::Status(status, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        http::{HttpClient, Request},
        ports::free_port,
    };

    #[test]
    fn answers_as_its_path_says() {
        let port = free_port();
        let _server = start(port);
        let http = HttpClient::local(port);
        let table = [
            (Request::new("GET", "/ok"), 200, "ok"),
            (Request::new("GET", "/get/a"), 200, "code 200"),
            (Request::new("PUT", "/set/a/503"), 200, "ok"),
            (Request::new("GET", "/get/a"), 503, "code 503"),
            (Request::new("POST", "/only/POST/Host/none"), 400, "not matched"),
            (Request::new("POST", "/body/hello").body("hello"), 200, "matched"),
            (Request::new("HEAD", "/warn"), 429, ""),
        ];
        for (request, status, text) in table {
            let response = http.send(&request).unwrap();
            assert_eq!((response.status, response.text().as_str()), (status, text), "{request:?}");
        }
    }
}
