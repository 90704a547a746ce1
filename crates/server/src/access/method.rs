//! Admits a gRPC call by its headers: applies the method's rule, names the actor, and ends a revoked stream.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, LazyLock};

use drover_front::{Connection, Operation, Privilege, Session};
use drover_kit::socket::protobuf::{Shape, Shapes};
use drover_types::Error;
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

use super::credentials;
use super::rules::{RULES, Rule};
use crate::tls::ConnectionInfo;

/// A method that has a rule, and what its descriptor says.
struct Method {
    path: &'static str,
    rule: Rule,
    is_unary: bool,
    /// The number of the request's field `actor`.
    actor_field: Option<u32>,
    request: Shape<'static>,
}

/// The descriptors of every service on the port.
const SERVICES: [&[u8]; 4] = [
    DESCRIPTORS,
    tonic_health::pb::FILE_DESCRIPTOR_SET,
    tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
    tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
];

static METHODS: LazyLock<HashMap<&'static str, Method>> = LazyLock::new(|| {
    let decode = |encoded: &[u8]| FileDescriptorSet::decode(encoded).expect("the build encodes the descriptors").file;
    let files: Vec<_> = SERVICES.into_iter().flat_map(decode).collect();
    let own_files = files.iter().filter(|file| file.package() == "drover.v1");
    let actors = own_files.flat_map(|file| &file.message_type).filter_map(|message| {
        let field = message.field.iter().find(|field| field.name() == "actor")?;
        Some((format!(".drover.v1.{}", message.name()), field.number().unsigned_abs()))
    });
    let actors: HashMap<_, _> = actors.collect();
    let mut descriptors = HashMap::new();
    for file in &files {
        for service in &file.service {
            for method in &service.method {
                descriptors.insert(format!("/{}.{}/{}", file.package(), service.name(), method.name()), method);
            }
        }
    }
    let method = |&(path, rule): &(&'static str, Rule)| {
        let described = descriptors.get(path).expect("every rule names a method");
        let is_unary = !described.server_streaming();
        let actor_field = actors.get(described.input_type()).copied();
        (path, Method { path, rule, is_unary, actor_field, request: shape_of(described.input_type()) })
    };
    RULES.iter().map(method).collect()
});

/// Where the lists are in the message type with this full name.
pub fn shape_of(name: &str) -> Shape<'static> {
    static SHAPES: LazyLock<Shapes> = LazyLock::new(|| Shapes::new(&SERVICES));
    SHAPES.get(name).expect("the name is that of a generated message")
}

impl Method {
    fn operation(&self) -> Operation {
        match self.rule {
            Rule::Public | Rule::User | Rule::Keys => Operation::AUTHENTICATED,
            Rule::AnyOf(privileges) => Operation::new(&self.path[1..], privileges),
        }
    }
}

/// What the method at `path`, such as `/drover.v1.Compat/Freeze`, requires of its caller.
pub fn operation_of(path: &str) -> Result<Operation, Error> {
    let unlisted = || Error::permission_denied(format!("{path} has no authorization rule; nothing was changed"));
    METHODS.get(path).map(Method::operation).ok_or_else(unlisted)
}

/// The name of the method at `path`, if a call of it is one command on keys. Streams and management calls are not.
pub fn command_name(path: &str) -> Option<&'static str> {
    static COMMANDS: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
        let on_keys = RULES.iter().filter(|(path, rule)| *rule == Rule::Keys || *path == "/drover.v1.Txn/Begin");
        let unary = on_keys.filter(|(path, _)| METHODS[path].is_unary);
        unary.filter_map(|(path, _)| Some((*path, path.rsplit_once('/')?.1))).collect()
    });
    COMMANDS.iter().find(|(known, _)| *known == path).map(|(_, name)| *name)
}

/// The full names of the services that a running node offers to clients.
pub fn client_services() -> impl Iterator<Item = &'static str> {
    let services: BTreeSet<_> = RULES.iter().filter_map(|(path, _)| path.split('/').nth(1)).collect();
    services.into_iter().filter(|name| !matches!(name.strip_prefix("drover.v1."), None | Some("Init" | "Internal")))
}

/// Refuses the method at `path` while the node waits for its cluster version, unless it is needed to end the wait.
pub fn check_open(session: &Session, path: &str) -> Result<(), Error> {
    session.check_open().or_else(|closed| if is_served_early(path) { Ok(()) } else { Err(closed) })
}

/// Whether a method serves peers, only observes the cluster, or lets an operator remove dead nodes or freeze the version.
fn is_served_early(path: &str) -> bool {
    let services = ["/drover.v1.Cluster/", "/drover.v1.Compat/", "/drover.v1.Init/"];
    match METHODS.get(path).map(|method| method.rule) {
        Some(Rule::Public | Rule::User) => true,
        Some(Rule::AnyOf(privileges)) => {
            privileges.iter().any(|privilege| matches!(privilege, Privilege::Monitor | Privilege::Node))
                || services.iter().any(|service| path.starts_with(service))
        }
        Some(Rule::Keys) | None => false,
    }
}

/// A call that may go to its service.
pub struct Admitted {
    /// `None` for a health check whose caller would need verifying. Its connection stays replaceable.
    pub session: Option<Session>,
    method: &'static Method,
}

/// Authenticates a call and applies its method's rule.
pub async fn admit(connection: &Connection, head: &Parts) -> Result<Admitted, Status> {
    let info = head.extensions.get::<Arc<ConnectionInfo>>().expect("the port describes every connection");
    let method = METHODS.get(head.uri.path());
    let credentials = credentials(info, &head.headers);
    let is_checked = info.enforces || credentials.are_presented();
    if let Some(method) = method.filter(|method| is_checked && method.rule == Rule::Public) {
        return Ok(Admitted { session: None, method });
    }
    let session = connection.log_in_for(credentials, method.map(Method::operation)).await;
    let session = session.map_err(|error| error_to_status(&error))?;
    // A newer client takes this code to mean an older node.
    let method = method.ok_or_else(|| match head.uri.path().starts_with("/etcdserverpb.") {
        true => Status::unimplemented("this port serves Drover's own API; etcd clients need the port of --etcd-listen"),
        false => Status::unimplemented("this node has no rule for the method"),
    })?;
    Ok(Admitted { session: Some(session), method })
}

impl Admitted {
    /// Where the lists are in the method's requests.
    pub fn request_shape(&self) -> Shape<'static> {
        self.method.request
    }

    /// `None` if the request has no actor, or keeps it: a node forwards the name that it authenticated.
    pub fn actor_stamp(&self) -> Option<ActorStamp> {
        let field = self.method.actor_field?;
        let caller = self.session.as_ref()?.caller();
        Some(ActorStamp { field, name: caller.name().filter(|_| !caller.is_node())?.to_owned() })
    }

    /// Ends a response stream with a denial once the caller may no longer call the method.
    pub fn until_revoked(self, body: Body) -> Body {
        let is_open = !self.method.is_unary && !hyper::body::Body::is_end_stream(&body);
        let Some(session) = self.session.filter(|session| is_open && session.caller().is_revocable()) else {
            return body;
        };
        let revoked = async move { session.caller().until_revoked(self.method.operation()).await }.boxed();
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
    use drover_front::{Authority, Credentials, Ingress};
    use drover_tls::Subject;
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

    #[tokio::test]
    async fn only_a_node_keeps_the_actor_that_it_sent() {
        let port = Ingress::new(Arc::default(), Authority::new(false), 0).transient_port("test", 1);
        let stamp = async |subject| {
            let session = port.connect().await?.log_in(Credentials::tls(None, Some(&subject))).await.unwrap();
            Admitted { session: Some(session), method: &METHODS["/drover.v1.Compat/Freeze"] }.actor_stamp()
        };
        assert!(stamp(Subject::Node).await.is_none());
        let stamp = stamp(Subject::User("root".into())).await.unwrap();
        let sent = CompatRequest { actor: "bob".into(), ..Default::default() }.encode_to_vec();
        let stamped = [sent.clone(), stamp.suffix(&sent).unwrap()].concat();
        assert_eq!(CompatRequest::decode(&stamped[..]).unwrap().actor, "root");
        // The header of an unknown field that is as long as the suffix.
        assert!(stamp.suffix(&[sent, vec![15 << 3 | 2, 5]].concat()).is_err());
    }
}
