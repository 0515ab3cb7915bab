//! Tells clients which brokers there are, and which one leads the partition and coordinates the groups.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest, MetadataResponse,
    TopicName,
};

use super::address::Address;
use super::api::{Answer, Close, Request, code, first_error, text};
use super::broker::Broker;
use super::lease::Brokers;
use super::producing::NO_TRANSACTIONS;

const KEY_OF_GROUP: i8 = 0;
const KEY_OF_TRANSACTION: i8 = 1;

pub(super) async fn metadata(broker: &Broker, request: &Request) -> Result<Answer, Close> {
    let brokers = broker.lease.brokers().await;
    let asked = request.decode::<MetadataRequest>()?.topics;
    // In version 0 an empty list means all topics.
    let names = match asked.filter(|it| request.version > 0 || !it.is_empty()) {
        Some(topics) => BTreeSet::from_iter(topics.into_iter().filter_map(|it| it.name)),
        None => BTreeSet::from([TopicName(text(&broker.topic))]),
    };
    let topics = Vec::from_iter(names.into_iter().map(|name| {
        let topic = match broker.finder().check(&name, 0) {
            Ok(()) => MetadataResponseTopic::default().with_partitions(vec![partition(&brokers)]),
            Err(error) => MetadataResponseTopic::default().with_error_code(error.code()),
        };
        topic.with_name(Some(name))
    }));
    let error = first_error(topics.iter().map(|it| it.error_code));
    let described = brokers.all.iter().map(|address| {
        MetadataResponseBroker::default()
            .with_node_id(address.broker_id())
            .with_host(text(&address.host))
            .with_port(address.port.into())
    });
    let cluster = broker.client().configuration().cluster();
    let response = MetadataResponse::default()
        .with_brokers(described.collect())
        .with_cluster_id(Some(text(cluster.to_string())))
        .with_controller_id(brokers.leader.broker_id())
        .with_topics(topics);
    Ok(request.answer(&response, error))
}

pub(super) async fn find_coordinator(broker: &Broker, request: &Request) -> Result<Answer, Close> {
    let (error, why) = match request.decode::<FindCoordinatorRequest>()?.key_type {
        KEY_OF_GROUP => {
            let leader = broker.lease.brokers().await.leader;
            let response = FindCoordinatorResponse::default()
                .with_error_message(None)
                .with_node_id(leader.broker_id())
                .with_host(text(&leader.host))
                .with_port(leader.port.into());
            return Ok(request.answer(&response, None));
        }
        KEY_OF_TRANSACTION => (
            ResponseError::TransactionalIdAuthorizationFailed,
            NO_TRANSACTIONS,
        ),
        _ => (
            ResponseError::InvalidRequest,
            "twostep coordinates only consumer groups",
        ),
    };
    let response = FindCoordinatorResponse::default()
        .with_error_code(code(Some(error)))
        .with_error_message(Some(text(why)))
        .with_node_id(BrokerId(-1))
        .with_port(-1);
    Ok(request.answer(&response, Some(error)))
}

/// Each gateway can serve all records, so each counts as a replica.
fn partition(brokers: &Brokers) -> MetadataResponsePartition {
    let replicas = Vec::from_iter(brokers.all.iter().map(Address::broker_id));
    MetadataResponsePartition::default()
        .with_leader_id(brokers.leader.broker_id())
        .with_leader_epoch(-1)
        .with_replica_nodes(replicas.clone())
        .with_isr_nodes(replicas)
}
