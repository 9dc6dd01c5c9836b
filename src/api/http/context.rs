//! The context of a request, from authentication to the audit log. Handlers of all APIs authorize
//! and write through it.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use axum::{
    body::Bytes,
    http::{HeaderMap, StatusCode, request::Parts},
    response::Response,
};
use compact_str::CompactString;
use roster_auth::{AuthError, AuthMode, Authorized, Credentials, Principal, Writer};
use roster_cluster::raft::MemberChange;
use roster_engine::{
    acl::{AccessTarget, Need, OperationId, Protected, ResourcePath},
    node::{Reader, Reply},
};
use roster_model::{
    Action, AuditedRequest, ChangedBy, Language, Proposal, ResourceKind, limits::SMALL_BODY_BYTES,
};
use roster_ops::{configs::batch::BatchSender, plan::may_see};
use roster_runtime::{
    Quoted,
    connection::{BudgetError, Connection, OpenGuard, RequestMemory, ResponsePayer},
};
use roster_schema::ErrorCode;

use crate::http::{
    Api, ApiError, ApiVersion, BodyError, ReceivedBody, Request, RequestBody,
    caller::{self, CallerHeaders, HeaderLogin},
    dialect::rejection_in_v3,
    enveloped, error_object,
    params::{BodyFormat, Params, ParamsError},
    route::{Route, RouteHandler},
    status_of,
};

/// A request whose sender is known, and whose parameters are read.
pub struct Context {
    /// The node that serves the request.
    pub api: Arc<Api>,
    /// The method, the URI and the headers.
    pub head: Parts,
    /// `None` for a request that is made inside the process.
    pub connection: Option<Arc<Connection>>,
    pub(crate) caller: CallerHeaders,
    /// The parameters from the path, the query and the body.
    pub params: Params,
    /// The sender.
    pub principal: Principal,
    /// The memory of the request, which has its parameters so far. A handler adds to it before it
    /// unpacks or multiplies them.
    pub memory: RequestMemory,
    /// Counts a long poll as a stream, so that it takes no memory from ordinary requests.
    long_poll: Option<OpenGuard>,
    pub(crate) operation: OperationId,
    /// Whether the request is for Roster's own API, whose errors have another form.
    is_native: bool,
    /// Whether it is for the v3 API of Nacos, whose rejections have a code.
    is_v3: bool,
    /// Whether the handler has asked for a permission.
    is_authorized: AtomicBool,
    /// Created on first use, because most requests neither write persistent data nor are audited.
    writer: OnceLock<Writer>,
    /// Set if the request is only a step of a plan.
    planning: Option<Box<Planning>>,
}

/// What the step of a plan has beside a real request.
struct Planning {
    /// The namespaces that earlier steps create.
    new_namespaces: Vec<CompactString>,
    has_unreadable_target: AtomicBool,
}

/// The response to a request whose parameters cannot be read. Versions 2 and 3 of the Nacos API
/// have their own wrapper.
fn unreadable_response(route: &Route, error: ParamsError, language: Language) -> Response {
    let error = ApiError::from(error);
    if !matches!(
        route.handler,
        RouteHandler::Nacos(ApiVersion::V2 | ApiVersion::V3, _)
    ) {
        return error.response(language);
    }
    let status = error.status;
    enveloped(
        status,
        status.as_u16().into(),
        &error.body(language).message,
        None,
    )
}

/// The rejection of a request from a page of another site. Such pages must be kept away from all
/// that works without a login. `None` if the request may pass.
fn reject_cross_site(api: &Api, route: &Route, head: &Parts) -> Option<Response> {
    let rules = &api.settings.browsers;
    let Err(why) = rules.check(route.operation.need(), &head.uri, &head.headers) else {
        return None;
    };

    let status = StatusCode::FORBIDDEN;
    if route.is_native() {
        let error = ApiError::new(status, ErrorCode::CrossSiteRequest).because(why);
        return Some(error.response(language(&head.headers)));
    }
    if route.is_v3() {
        return Some(rejection_in_v3(status, &why.to_string()));
    }
    Some(error_object(status, &head.uri, &why.to_string()))
}

impl Context {
    /// Creates the context from parts that are known already. Unlike `open`, it authenticates
    /// nobody, reads no body and checks no permission.
    fn new(
        api: Arc<Api>,
        operation: OperationId,
        head: Parts,
        caller: CallerHeaders,
        params: Params,
        principal: Principal,
    ) -> Self {
        Self {
            api,
            head,
            connection: None,
            caller,
            params,
            principal,
            operation,
            is_native: false,
            is_v3: false,
            is_authorized: AtomicBool::new(false),
            writer: OnceLock::new(),
            memory: RequestMemory::default(),
            long_poll: None,
            planning: None,
        }
    }

    /// The context for a step of the plan that this request asks for. The step needs the
    /// permissions of `operation`, but is not audited. Earlier steps create `new_namespaces`.
    pub fn for_plan(
        &self,
        operation: OperationId,
        new_namespaces: Vec<CompactString>,
    ) -> Result<Self, AuthError> {
        let mut step = Self::new(
            self.api.clone(),
            operation,
            self.head.clone(),
            self.caller.clone(),
            Params::default(),
            self.principal.clone(),
        );
        step.memory = self.memory.clone();
        step.planning = Some(Box::new(Planning {
            new_namespaces,
            has_unreadable_target: AtomicBool::new(false),
        }));
        step.authorize_without_target()?;
        Ok(step)
    }

    /// Whether this is only the step of a plan, so that nothing will be changed.
    pub fn is_plan(&self) -> bool {
        self.planning.is_some()
    }

    /// Whether an earlier step of the same plan creates this namespace.
    pub fn is_planned_namespace(&self, id: &str) -> bool {
        self.planning
            .as_ref()
            .is_some_and(|planning| planning.new_namespaces.iter().any(|new| new == id))
    }

    /// Whether this step of a plan concerns something that the sender may change, but not read.
    pub fn has_unreadable_target(&self) -> bool {
        self.planning
            .as_ref()
            .is_some_and(|planning| planning.has_unreadable_target.load(Relaxed))
    }

    /// Authenticates a request and reads its parameters and body. `Err` is the rejection for a
    /// request that is cross-site, unreadable or unauthenticated, or whose sender may never perform
    /// this operation. The handler checks permissions for single services and configs.
    ///
    /// Credentials are usually in the head, so most strangers are rejected before their body is
    /// read. Nacos clients may also send them in a form, and then the body has to be read first.
    /// JSON is parsed only when the sender is known, and has memory for the result.
    pub(crate) async fn open(
        api: Arc<Api>,
        route: &Route,
        request: Request,
        format: Option<BodyFormat>,
    ) -> Result<Self, Response> {
        let (head, body) = request.into_parts();
        let operation = route.operation;
        if api.authorizer.mode() != AuthMode::On
            && let Some(rejection) = reject_cross_site(&api, route, &head)
        {
            return Err(rejection);
        }

        // Authenticate by the head of the request.
        let mut params = Params::of_head(&head)
            .map_err(|error| unreadable_response(route, error, language(&head.headers)))?;
        params.join_lists(route.params);
        let caller = read_caller(&api, &head);
        let address = body.sender.address;
        let has_form = format.is_some_and(|format| format != BodyFormat::Json);
        let form_may_have_login = has_form && preferred_login(&caller, &params, route).is_none();
        let login = if form_may_have_login {
            Credentials::None
        } else {
            credentials(&caller, &params, route)
        };
        let principal = api
            .authorizer
            .authenticate(login, address)
            .await
            .with_agent(&caller.agent);
        let mut context = Self::new(api, operation, head, caller, params, principal);
        context.connection.clone_from(&body.sender.connection);
        context.is_native = route.is_native();
        context.is_v3 = route.is_v3();

        // Reject what can be rejected without reading the body.
        let announced_bytes = body.announced_bytes();
        if !form_may_have_login && let Err(why) = context.admit(announced_bytes) {
            return Err(context.rejection(why));
        }
        if announced_bytes > route.body_bytes {
            let error = BodyError::TooLong(route.body_bytes).into();
            return Err(unreadable_response(route, error, context.language()));
        }

        let mut received = ReceivedBody::default();
        if let Some(format) = format
            && (has_form || Self::takes_json(route))
        {
            // Boxed, because most requests have no body, and the future for reading one is large.
            let read = Box::pin(context.read_body(body, format, route.body_bytes)).await;
            received =
                read.map_err(|error| unreadable_response(route, error, context.language()))?;
        }

        // The head had at most a Basic header. Authenticate again, now also by the form.
        if form_may_have_login {
            let login = credentials(&context.caller, &context.params, route);
            let principal = context.api.authorizer.authenticate(login, address).await;
            context.principal = principal.with_agent(&context.caller.agent);
        }
        if context.principal.is_anonymous()
            && let Some(rejection) = reject_cross_site(&context.api, route, &context.head)
        {
            return Err(rejection);
        }
        // A chunked body has not announced its length.
        context
            .admit(received.bytes.len())
            .map_err(|why| context.rejection(why))?;

        context
            .decode(received, format)
            .map_err(|error| unreadable_response(route, error.into(), context.language()))?;
        context
            .authorize_without_target()
            .map_err(|why| context.rejection(why))?;
        Ok(context)
    }

    /// Fails unless the sender has the login that the operation needs. A body that is not small
    /// also needs a permission. A small one is rejected later, so that the rejection names its
    /// target.
    fn admit(&self, body_bytes: usize) -> Result<(), AuthError> {
        if body_bytes > SMALL_BODY_BYTES {
            self.principal.require_some_permission(self.operation)
        } else {
            self.principal.require_login(self.operation)
        }
    }

    /// Whether a JSON body is read for this route. Anybody can call a route that needs no login,
    /// so such a route reads JSON only if it declares a request body.
    fn takes_json(route: &Route) -> bool {
        route.operation.need() != Need::Nothing || route.request.is_some()
    }

    /// Checks as much of the sender's permission as is possible without knowing the target.
    fn authorize_without_target(&self) -> Result<(), AuthError> {
        match self.operation.need() {
            Need::Nothing | Need::Login | Need::Admin => {
                self.authorize(AccessTarget::Server).map(drop)
            }
            Need::Read(_) | Need::Write(_) | Need::OwnAccount => {
                self.principal.require_login(self.operation)
            }
        }
    }

    /// Reads a body of at most `limit` bytes. If it is a form, adds its fields to the parameters.
    async fn read_body(
        &mut self,
        body: RequestBody,
        format: BodyFormat,
        limit: usize,
    ) -> Result<ReceivedBody, ParamsError> {
        let quota_key = self.principal.quota_key();
        let received = body.read(limit, quota_key).await?;
        self.params
            .read_form(received.bytes.clone(), format, &self.head.headers)
            .await?;
        Ok(received)
    }

    /// Charges the sender for all that the parameters and the body become, and parses a JSON body.
    fn decode(
        &mut self,
        received: ReceivedBody,
        format: Option<BodyFormat>,
    ) -> Result<(), BudgetError> {
        let json = match format {
            Some(BodyFormat::Json) => received.bytes.clone(),
            _ => Bytes::new(),
        };
        // The new reservation replaces that of the body, for which the strangers may have paid.
        drop(received);

        if let Some(connection) = &self.connection {
            let quota_key = self.principal.quota_key();
            connection.charge_to(&quota_key);
            self.memory = if self.operation == OperationId::ListenToConfigs {
                self.long_poll = Some(connection.memory().begin_stream()?);
                RequestMemory::of_stream(connection, quota_key)
            } else {
                RequestMemory::new(connection, quota_key)
            };
        }
        self.params.decode_within(&self.memory, &json)
    }

    /// Name and version of the sender's software.
    pub fn agent(&self) -> &str {
        &self.caller.agent
    }

    /// The trimmed value of a header. Empty if it is missing.
    pub(crate) fn header(&self, name: &str) -> &str {
        caller::text(&self.head.headers, name)
    }

    /// Checks that the sender may perform the request's operation on `value`, and returns the
    /// proof. For an audited operation, the first successful call also begins the audit entry, with
    /// `value` as its target.
    pub fn authorize<T: Protected>(&self, value: T) -> Result<Authorized<T>, AuthError> {
        tracing::debug!(
            operation = self.operation.name(),
            about = %Quoted(&value.target()),
            "operation requested"
        );

        let value = self.principal.authorize(self.operation, value)?;
        self.mark_authorized(&*value);
        if let Some(planning) = &self.planning
            && !may_see(&self.principal, &value.target())
        {
            planning.has_unreadable_target.store(true, Relaxed);
        }
        if self.operation.is_audited() {
            self.audit(&*value);
        }
        Ok(value)
    }

    /// Returns the sender, and marks the request as authorized without checking anything. For
    /// operations on several configs: the caller must check the permission for each of them.
    pub fn defer_authorization(&self) -> Principal {
        self.mark_authorized(&AccessTarget::Server);
        self.principal.clone()
    }

    /// The sender of an operation on several values, which checks the permission for each of them.
    /// `by` is the author that the history of each changed config shows.
    pub fn batch_sender(&self, by: ChangedBy) -> BatchSender {
        let principal = self.defer_authorization();
        if principal.may_some(Action::Write, ResourceKind::Configs, None) {
            self.audit(&AccessTarget::Configs(ResourcePath::everything()));
        }
        BatchSender {
            writer: self.writer().clone(),
            by,
            memory: self.memory.clone(),
        }
    }

    /// Notes that the handler has asked for a permission, and that the sender depends on it.
    fn mark_authorized(&self, value: &dyn Protected) {
        self.is_authorized.store(true, Relaxed);
        if !self.is_plan() {
            let CallerHeaders { agent, app, .. } = &self.caller;
            self.principal
                .note_http_request(self.operation, value, agent, app);
        }
    }

    /// The writer of this request.
    pub fn writer(&self) -> &Writer {
        self.writer.get_or_init(|| {
            // An undeclared parameter may be a token, under a name that a client chose.
            let names = self.api.routes.recorded_names(self.operation);
            let params = self.params.select(names);
            let log = &self.api.ops.group;
            Writer::new(log, &self.principal, self.operation, self.agent(), params)
        })
    }

    /// Audits this request with `value` as its target, unless it is audited already.
    pub fn audit(&self, value: &impl Protected) {
        if !self.is_plan() {
            self.writer().audit_request(&value.target());
        }
    }

    /// Names the member in the audit entry, and returns what the leader must record with the
    /// change. `None` for a change that leaves the members as they are.
    pub fn audit_member_change(&self, change: &MemberChange) -> Option<AuditedRequest> {
        match change {
            MemberChange::Join(address)
            | MemberChange::Remove(address)
            | MemberChange::SetSuffrage(address, _) => {
                Some(self.writer().audit_member_change(address))
            }
            MemberChange::Transfer(_) | MemberChange::FinishUpgrade => None,
        }
    }

    /// Authorizes the operation for the server as a whole, and returns the reader of the registry.
    /// For operations that are not about certain services or configs.
    pub fn reader(&self) -> Result<&Reader, AuthError> {
        Ok(self.api.reader(&self.authorize(AccessTarget::Server)?))
    }

    /// Authorizes a persistent change, and makes it with [`Writer::apply`].
    pub async fn apply(&self, change: Proposal) -> Result<Reply, AuthError> {
        self.authorize(change.target())?;
        self.writer().apply(change).await
    }

    /// The response to an error of a native handler. A handler may also fail to read after it has
    /// made a change, which is a partial failure too.
    pub(crate) fn error_response(&self, mut error: ApiError) -> Response {
        if error.status == StatusCode::SERVICE_UNAVAILABLE
            && let Some(writer) = self.writer.get()
            && let Some(partial) =
                writer.partial_failure(&error.clone().body(Language::English).message)
        {
            error = partial.into();
        }
        error.response(self.language())
    }

    /// The response to a failed authentication or authorization. In the Nacos API it usually has
    /// status 403, and before v3 the JSON form of Spring Boot.
    pub(crate) fn rejection(&self, why: AuthError) -> Response {
        if self.is_native {
            ApiError::from(why).response(self.language())
        } else if self.is_v3 {
            rejection_in_v3(status_of(&why), &why.to_string())
        } else {
            error_object(status_of(&why), &self.head.uri, &why.to_string())
        }
    }

    /// The language for explanations and errors in the response.
    pub fn language(&self) -> Language {
        language(&self.head.headers)
    }

    /// Ends the request, and writes its audit entry. As a safety net, if the handler checked no
    /// permission, only admins get a successful response.
    pub(crate) async fn close(&self, mut response: Response) -> Response {
        if response.status().is_success()
            && !self.is_authorized.load(Relaxed)
            && let Err(why) = self.authorize(AccessTarget::Server)
        {
            return self.rejection(why);
        }
        if let Some(writer) = self.writer.get() {
            // Boxed, because most requests have no writer.
            Box::pin(writer.finish(response.status().as_u16())).await;
        }
        ResponsePayer::mark(&mut response, || self.principal.quota_key());
        response
    }
}

/// The language that a request asks for in `Accept-Language`.
pub(crate) fn language(headers: &HeaderMap) -> Language {
    Language::accepted(caller::text(headers, "Accept-Language"))
}

/// Reads the sender from the headers. Browsers and proxies add a Basic header by themselves, like a
/// cookie. So it does not count in a request that a page of another site has sent.
pub(crate) fn read_caller(api: &Api, head: &Parts) -> CallerHeaders {
    let mut caller = CallerHeaders::read(&head.uri, &head.headers);
    let browsers = &api.settings.browsers;
    if caller.login.is_basic() && browsers.is_from_foreign_page(&head.uri, &head.headers) {
        caller.login = HeaderLogin::Unusable;
    }
    caller
}

/// The credentials of a request. A Basic header comes last, because it may be meant for a proxy.
/// Public operations get no credentials.
fn credentials<'a>(
    caller: &'a CallerHeaders,
    params: &'a Params,
    route: &Route,
) -> Credentials<'a> {
    if route.operation.need() == Need::Nothing {
        return Credentials::None;
    }
    let login =
        preferred_login(caller, params, route).unwrap_or_else(|| caller.login.credentials());

    // A name without a password is a failed login, and so is a password without a name.
    if route.is_for_applications() && !has_login_params(params) {
        login.of_application()
    } else {
        login
    }
}

/// Whether the parameter `username` or `password` has a value.
pub(crate) fn has_login_params(params: &Params) -> bool {
    !params.text("username").is_empty() || !params.text("password").is_empty()
}

/// The credentials other than a Basic header: a token, or else a password, which the Node SDK sends
/// each time. Headers come before parameters. The parameters `username` and `password` do not count
/// on routes that take them as data.
fn preferred_login<'a>(
    caller: &'a CallerHeaders,
    params: &'a Params,
    route: &Route,
) -> Option<Credentials<'a>> {
    if let HeaderLogin::Token(token) = &caller.login {
        return Some(Credentials::Token(token));
    }
    let token = params.text("accessToken");
    if !token.is_empty() {
        return Some(Credentials::Token(token));
    }

    if let HeaderLogin::Password { user, password } = &caller.login {
        return Some(Credentials::Password { user, password });
    }
    let user = params.text("username");
    let password = params.text("password");
    if user.is_empty() || password.is_empty() || is_about_users(route) {
        return None;
    }
    Some(Credentials::Password { user, password })
}

/// Whether a route takes `username` or `password` as data, and not as a login.
fn is_about_users(route: &Route) -> bool {
    route
        .params
        .iter()
        .any(|param| ["username", "password"].contains(&param.name))
}
