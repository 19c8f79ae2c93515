//! Runs nginx from a temporary directory.

use std::{fs, path::Path};

use crate::{environment::clean_command, process::ChildProcess};

/// Starts nginx with the directives of one HTTP server.
pub fn start_nginx(program: &Path, directory: &Path, server: &str) -> ChildProcess {
    let config = format!(
        "daemon off; pid {0}/pid; error_log stderr; events {{}}
         http {{ access_log off; client_body_temp_path {0}; proxy_temp_path {0}; fastcgi_temp_path {0};
           uwsgi_temp_path {0}; scgi_temp_path {0}; server {{ root {0}; {server} }} }}",
        directory.display()
    );
    fs::write(directory.join("nginx.conf"), config).expect("a file can be written");
    let mut command = clean_command(program);
    // Without privileges its workers run as the same user, who may read the directory.
    command.args(["-g", "user root;", "-c"]).arg(directory.join("nginx.conf")).arg("-p").arg(directory);
    ChildProcess::spawn(&mut command, &directory.join("log")).expect("nginx runs")
}
