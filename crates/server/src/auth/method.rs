//! Admits a gRPC call by its headers: applies the method's rule, names the actor, and ends a revoked stream.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use drover_wire::error_to_status;
use drover_wire::proto::DESCRIPTORS;
use futures::{FutureExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::HeaderMap;
use hyper::body::Frame;
use hyper::http::request::Parts;
use prost::{DecodeError, Message};
use prost_types::FileDescriptorSet;
use tonic::Status;
use tonic::body::Body;

use super::authority::Authority;
use super::caller::Caller;
use super::footprint::Footprint;
use super::policy::Principal;
use super::rules::{RULES, Rule};
use crate::tls::ConnectionInfo;

/// A method that has a rule, and what its descriptor says.
pub struct Method {
    pub(super) path: &'static str,
    pub(super) rule: Rule,
    is_unary: bool,
    /// The number of the request's field `actor`.
    actor_field: Option<u32>,
}

static METHODS: LazyLock<HashMap<&'static str, Method>> = LazyLock::new(|| {
    let listed = RULES.iter().map(|&(path, rule)| (path, Method { path, rule, is_unary: false, actor_field: None }));
    let mut methods: HashMap<_, _> = listed.collect();
    let mut files = FileDescriptorSet::decode(DESCRIPTORS).expect("the build encodes the descriptors").file;
    files.retain(|file| file.package() == "drover.v1");
    let actors = files.iter().flat_map(|file| &file.message_type).filter_map(|message| {
        let field = message.field.iter().find(|field| field.name() == "actor")?;
        Some((format!(".drover.v1.{}", message.name()), field.number().unsigned_abs()))
    });
    let actors: HashMap<_, _> = actors.collect();
    for service in files.iter().flat_map(|file| &file.service) {
        for described in &service.method {
            if let Some(method) = methods.get_mut(&*format!("/drover.v1.{}/{}", service.name(), described.name())) {
                method.is_unary = !described.server_streaming();
                method.actor_field = actors.get(described.input_type()).copied();
            }
        }
    }
    methods
});

impl Method {
    pub(super) fn find(path: &str) -> Option<&'static Self> {
        METHODS.get(path)
    }
}

/// A call that may go to its service.
#[derive(Default)]
pub struct Admitted {
    pub caller: Caller,
    /// Whether the node enforces, and admitted the call without looking at credentials.
    pub is_probe: bool,
    method: Option<&'static Method>,
}

impl Authority {
    /// Authenticates a call and applies its method's rule.
    pub(crate) async fn admit(self: &Arc<Self>, head: &Parts) -> Result<Admitted, Status> {
        let info = head.extensions.get::<Arc<ConnectionInfo>>().expect("the port describes every connection");
        if !info.enforces && info.subject.is_none() && !head.headers.contains_key(hyper::header::AUTHORIZATION) {
            return Ok(Admitted::default());
        }
        let method = Method::find(head.uri.path());
        if method.is_some_and(|method| method.rule == Rule::Public) {
            return Ok(Admitted { is_probe: info.enforces, ..Admitted::default() });
        }
        let caller = self.authenticate(info, &head.headers).await.map_err(|error| error_to_status(&error))?;
        // A newer client takes this code to mean an older node.
        let listed = method.ok_or_else(|| Status::unimplemented("this node has no rule for the method"))?;
        caller.authorize_unread(Footprint::Method(listed)).await.map_err(|error| error_to_status(&error))?;
        Ok(Admitted { caller, is_probe: false, method })
    }
}

impl Admitted {
    /// `None` if the request has no actor, or keeps it: a node forwards the name that it authenticated.
    pub fn actor_stamp(&self) -> Option<ActorStamp> {
        let field = self.method?.actor_field?;
        let principal = self.caller.principal().filter(|principal| !matches!(principal, Principal::Node))?;
        Some(ActorStamp { field, name: principal.name().to_owned() })
    }

    /// Ends a response stream with a denial once the caller may no longer call the method.
    pub fn until_revoked(self, body: Body) -> Body {
        let is_open = !hyper::body::Body::is_end_stream(&body) && self.caller.is_revocable();
        let Some(method) = self.method.filter(|method| is_open && !method.is_unary) else { return body };
        let revoked = async move { self.caller.revoked(Footprint::Method(method)).await }.boxed();
        Body::new(StreamBody::new(stream::unfold(Some((body, revoked)), |open| async move {
            let (mut body, mut revoked) = open?;
            tokio::select! {
                biased;
                error = &mut revoked => {
                    let mut trailers = HeaderMap::new();
                    Some((error_to_status(&error).add_header(&mut trailers).map(|()| Frame::trailers(trailers)), None))
                }
                frame = body.frame() => Some((frame?, Some((body, revoked)))),
            }
        })))
    }
}

/// Overwrites the `actor` of an encoded request, so that no service has to remember to.
pub struct ActorStamp {
    field: u32,
    name: String,
}

impl ActorStamp {
    /// The bytes to append to `message`. In protobuf, the last value of a field wins.
    ///
    /// # Errors
    /// If the message ends inside a field, which would swallow the bytes.
    pub fn suffix(&self, message: &[u8]) -> Result<Vec<u8>, DecodeError> {
        <()>::decode(message)?;
        let mut suffix = Vec::new();
        prost::encoding::string::encode(self.field, &self.name, &mut suffix);
        Ok(suffix)
    }
}

#[cfg(test)]
mod tests {
    use drover_wire::proto::v1::CompatRequest;

    use super::*;

    #[test]
    fn the_rules_list_every_method_once_and_no_other() {
        let files = FileDescriptorSet::decode(DESCRIPTORS).unwrap().file;
        let services = files.iter().flat_map(|file| &file.service);
        let methods = services.flat_map(|service| service.method.iter().map(|method| (service.name(), method.name())));
        let mut described: Vec<_> = methods.map(|(service, method)| format!("/drover.v1.{service}/{method}")).collect();
        let mut listed: Vec<_> = RULES.iter().map(|rule| rule.0).filter(|path| !path.starts_with("/grpc.")).collect();
        described.sort();
        listed.sort_unstable();
        assert_eq!(listed, described);
    }

    #[test]
    fn only_a_node_keeps_the_actor_that_it_sent() {
        let stamp = |principal| {
            let (caller, method) = (Caller::new(principal, None, None), Method::find("/drover.v1.Compat/Freeze"));
            Admitted { caller, is_probe: false, method }.actor_stamp()
        };
        assert!(stamp(Principal::Node).is_none());
        let stamp = stamp(Principal::Certificate("ada".into())).unwrap();
        let sent = CompatRequest { actor: "bob".into(), ..Default::default() }.encode_to_vec();
        let stamped = [sent.clone(), stamp.suffix(&sent).unwrap()].concat();
        assert_eq!(CompatRequest::decode(&stamped[..]).unwrap().actor, "ada");
        // The header of an unknown field that is as long as the suffix.
        assert!(stamp.suffix(&[sent, vec![15 << 3 | 2, 5]].concat()).is_err());
    }
}
