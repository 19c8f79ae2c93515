//! The HTTP API and the UI, as programs and browsers use them.

mod blocking_queries;
mod browser;
mod client_programs;
mod conditional_writes;
mod consul_clients;
mod diagnostic_pages;
mod eureka_schema;
mod limits;
mod openapi;
mod shared_responses;
mod web_page;
mod web_page_truth;
