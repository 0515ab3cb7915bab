//! What tools ask about topics: to create one, and for its settings.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
};
use tokio::time::timeout_at;
use twostep_engine::__private::consumers::read_state;
use twostep_engine::__private::retention::RetentionRequest;

use super::api::{Answer, Close, Request, first_error, text};
use super::broker::Broker;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// Where a setting comes from. Tools show those of the first kind unasked.
const SET_FOR_TOPIC: i8 = 1;
const SET_FOR_BROKER: i8 = 4;
/// Each resource has several settings, so this bounds the answer.
const RESOURCES_MAX: usize = 256;

type Settings = Vec<(&'static str, String)>;

pub(super) fn create(broker: &Broker, request: &Request) -> Result<Answer, Close> {
    let only_one = text(format!("twostep has only the topic {}", broker.topic));
    let topics = request.decode::<CreateTopicsRequest>()?.topics;
    let topics = Vec::from_iter(topics.into_iter().map(|topic| {
        let (error, why) = match broker.finder().check(&topic.name, 0) {
            Ok(()) => (
                ResponseError::TopicAlreadyExists,
                text("this topic already exists"),
            ),
            Err(_) => (ResponseError::PolicyViolation, only_one.clone()),
        };
        CreatableTopicResult::default()
            .with_name(topic.name)
            .with_error_code(error.code())
            .with_error_message(Some(why))
    }));
    let error = first_error(topics.iter().map(|it| it.error_code));
    Ok(request.answer(&CreateTopicsResponse::default().with_topics(topics), error))
}

pub(super) async fn describe_configs(broker: &Broker, request: &Request) -> Result<Answer, Close> {
    let resources = request.decode::<DescribeConfigsRequest>()?.resources;
    let is_ours = |it: &DescribeConfigsResource| broker.finder().check(&it.resource_name, 0);
    let of_topic = match resources.iter().any(|it| it.resource_type == TOPIC) {
        true => settings_of_topic(broker).await,
        false => Ok(Vec::new()),
    };
    let results = Vec::from_iter(resources.into_iter().enumerate().map(|(place, resource)| {
        let (settings, source) = match resource.resource_type {
            TOPIC if place < RESOURCES_MAX => (
                is_ours(&resource).and_then(|()| of_topic.clone()),
                SET_FOR_TOPIC,
            ),
            BROKER if place < RESOURCES_MAX => (Ok(settings_of_broker(broker)), SET_FOR_BROKER),
            _ => (Err(ResponseError::InvalidRequest), 0),
        };
        describe(resource, settings, source)
    }));
    let error = first_error(results.iter().map(|it| it.error_code));
    Ok(request.answer(
        &DescribeConfigsResponse::default().with_results(results),
        error,
    ))
}

fn describe(
    resource: DescribeConfigsResource,
    settings: Result<Settings, ResponseError>,
    source: i8,
) -> DescribeConfigsResult {
    let keys = resource.configuration_keys.unwrap_or_default();
    let is_wanted = |name: &str| keys.is_empty() || keys.iter().any(|key| key == name);
    let wanted = settings
        .iter()
        .flatten()
        .filter(|(name, _)| is_wanted(name));
    let configs = wanted.map(|(name, value)| {
        DescribeConfigsResourceResult::default()
            .with_name(text(*name))
            .with_value(Some(text(value)))
            .with_read_only(true)
            .with_config_source(source)
    });
    DescribeConfigsResult::default()
        .with_configs(configs.collect())
        .with_error_code(super::api::code(settings.err()))
        .with_error_message(None)
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name)
}

async fn settings_of_topic(broker: &Broker) -> Result<Settings, ResponseError> {
    let sessions = &broker.order.sessions;
    let read = read_state(sessions, &RetentionRequest::Show);
    let Ok(Ok(state)) = timeout_at(sessions.deadline().into(), read).await else {
        return Err(ResponseError::RequestTimedOut);
    };
    let mut settings = vec![
        ("cleanup.policy", "delete".to_owned()),
        ("compression.type", "uncompressed".to_owned()),
        ("max.message.bytes", sessions.batch_bytes_max().to_string()),
        ("message.timestamp.type", "LogAppendTime".to_owned()),
    ];
    // Without an agreed retention, each node follows its own options.
    if let Some(retention) = state.setting.map(|it| it.retention) {
        let or_none = |limit: Option<u64>| limit.map_or("-1".to_owned(), |it| it.to_string());
        let millis = retention.seconds().map(|it| it.saturating_mul(1000));
        settings.push(("retention.bytes", or_none(retention.bytes())));
        settings.push(("retention.ms", or_none(millis)));
    }
    Ok(settings)
}

fn settings_of_broker(broker: &Broker) -> Settings {
    let bytes_max = broker.order.sessions.batch_bytes_max();
    vec![
        ("auto.create.topics.enable", "false".to_owned()),
        ("delete.topic.enable", "false".to_owned()),
        ("message.max.bytes", bytes_max.to_string()),
    ]
}
