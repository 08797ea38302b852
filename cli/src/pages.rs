//! Fetches a list that the server returns in pages.

use serde_json::Value;

use crate::arguments::Page;
use crate::client::AdminClient;
use crate::error::CommandError;
use crate::format::{list, query};
use crate::output::{Output, TextBuffer, print_stderr};
use crate::shell::quoted;

/// The largest `limit` that every route accepts.
const MAX_PAGE: usize = 500;

pub(crate) struct List<'a> {
    pub(crate) path: &'a str,
    /// A query string, which may be empty.
    pub(crate) filter: &'a str,
    /// The field of a page that has the items.
    pub(crate) field: &'a str,
    pub(crate) default_limit: u32,
}

impl List<'_> {
    /// Follows `next` until the limit is reached, because a page may be short or empty although more follow. Prints the
    /// items as one page.
    pub(crate) fn print(
        self,
        client: &AdminClient,
        out: &mut Output,
        page: Page,
        render: impl Fn(&mut TextBuffer, &Value),
    ) -> Result<(), CommandError> {
        let Self { path, filter, field, default_limit } = self;
        let limit = page.limit.unwrap_or(default_limit) as usize;

        let mut after = page.after;
        let mut items = Vec::new();
        let mut last = loop {
            let size = (limit - items.len()).min(MAX_PAGE).to_string();
            let query = query([("limit", Some(&size)), ("after", after.as_deref())]);
            let page = client.get(format!("{path}?{query}&{filter}").trim_end_matches('&'), field)?;
            items.extend_from_slice(list(&page[field]));
            after = page["next"].as_str().map(str::to_owned);
            if after.is_none() || items.len() >= limit {
                break page;
            }
        };

        last[field] = items.into();
        out.print(&last, render)?;
        if let Some(next) = after
            && !out.is_json()
        {
            print_stderr(&format!("There may be more. Raise --limit, or continue with --after {}", quoted(&next)));
        }
        Ok(())
    }
}
