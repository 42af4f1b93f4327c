//! The node's part in the page: it serves the page on its metrics port, and reports to every process that does.

use super::metrics::Metrics;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::worker::shared::View;
use ringfort_net::directory::Directory;
use ringfort_net::encode_events;
use ringfort_net::http::{Request, Response};
use ringfort_net::page::{Page, Process, end_of_interval};
use ringfort_session::clients::Clients;
use ringfort_session::{Host as _, Query, QueryFrame, RingfortQuery, journal};
use ringfort_wire::frame::{self, put_bytes};
use ringfort_wire::{ClusterMap, FrameKind, PeerSecret};
use std::sync::Arc;

impl Metrics {
    /// Answers a request to the metrics port, from the node's own endpoints or else from the page.
    pub(super) async fn respond(self: Arc<Self>, request: Request, page: Option<Page>) -> Option<Response> {
        match self.answer(&request.path) {
            Some(response) => Some(response),
            None => page?(request, self).await,
        }
    }

    /// Records the histories of the cluster port and of the keys, for as long as it is polled.
    pub(super) async fn record_history(self: Arc<Self>) {
        loop {
            let end_s = end_of_interval().await;
            self.shared.clients.record_history(end_s);
            let totals = self.shared.totals(None);
            self.key_history.lock().push(end_s, totals);
        }
    }

    /// Appends the answer to a [`FrameKind::PageReport`] on a control link.
    pub(super) fn put_report(&self, out: &mut Vec<u8>) {
        let view = View::new(Arc::clone(&self.shared));
        let activity = self.activity();
        frame::put(out, FrameKind::PageReport, |out| {
            put_bytes(out, view.ringfort(RingfortQuery::Node).unwrap_or_default().as_bytes());
            put_bytes(out, activity.as_bytes());
            let events = journal().newest(crate::page::EVENTS_PER_KIND);
            put_bytes(out, &encode_events(&events));
        });
    }

    /// Returns this node's own answer to a cluster query.
    pub(super) fn answer_query(&self, QueryFrame { query, except_port, .. }: &QueryFrame) -> String {
        match query {
            Query::ClientList | Query::ProxyActivity | Query::Kill(_) | Query::Pause(_) | Query::Unpause => {
                String::new()
            }
            Query::Activity => self.activity(),
            Query::LargestKeys => self.largest_keys(),
            Query::Disconnect(user) => {
                let ports = self.ports().filter(|port| port.cluster_queries().port_id() != *except_port);
                ports.map(|port| port.disconnect(user, None)).sum::<usize>().to_string()
            }
        }
    }

    fn activity(&self) -> String {
        let (map, now_ms) = (self.shared.map(), SystemClock.now().wall_ms);
        let ports: Vec<String> =
            self.ports().map(|port| port.activity_json(map.as_deref(), now_ms)).collect();
        let largest = self.largest_keys();
        let keys = self.key_history.lock().json();
        let databases = self.shared.led_databases().into_iter();
        let databases: serde_json::Value = databases
            .map(|(database, sum)| serde_json::json!({ "database": database, "bytes": sum.bytes }))
            .collect();
        let resident = self.shared.usage.lock().rss_bytes;
        format!(
            r#"{{"ports":[{}],"largest":{largest},"databases":{databases},"key_history":{keys},"resident_bytes":{resident}}}"#,
            ports.join(",")
        )
    }

    fn largest_keys(&self) -> String {
        View::new(Arc::clone(&self.shared)).largest_keys().unwrap_or_else(|| "null".to_owned())
    }

    fn ports(&self) -> impl Iterator<Item = &Arc<Clients>> {
        [&self.shared.clients].into_iter().chain(self.proxy.get())
    }
}

impl Process for Metrics {
    fn map(&self) -> Option<Arc<ClusterMap>> {
        self.shared.map()
    }

    fn clients(&self) -> &Clients {
        &self.shared.clients
    }

    fn is_node(&self) -> bool {
        true
    }

    fn proxy_clients(&self) -> Option<&Clients> {
        self.proxy.get().map(Arc::as_ref)
    }

    fn directory(&self) -> &Directory {
        &self.shared.directory
    }

    fn secret(&self) -> Option<&PeerSecret> {
        self.secret.as_ref()
    }
}
