"""The types of decoded requests, for mypy. Import this module only under `TYPE_CHECKING`: it loads a hundred schemas.

kio has a class for each version of a request. Each type here is the union of the oldest supported version and the
newest one that kio has, so mypy rejects a misspelt field, and also a field that one of the two versions lacks. A
handler reads such a field with `getattr(request, name, default)`. A test checks those names, and that the versions
match `api.py`.

mypy infers `object` for the items of an array that is passed straight to a generic function such as `in_turns`. Assign
the array to a variable of type `Sequence[item type]` first; the item types follow their request below.

The most frequent requests are decoded by hand, in `produce_request.py`, `fetch_request.py` and `share_messages.py`.
"""

from kio.schema.add_offsets_to_txn.v0 import request as add_offsets_to_txn_v0
from kio.schema.add_offsets_to_txn.v4 import request as add_offsets_to_txn_v4
from kio.schema.add_partitions_to_txn.v0 import request as add_partitions_to_txn_v0
from kio.schema.add_partitions_to_txn.v5 import request as add_partitions_to_txn_v5
from kio.schema.alter_client_quotas.v0 import request as alter_client_quotas_v0
from kio.schema.alter_client_quotas.v1 import request as alter_client_quotas_v1
from kio.schema.alter_configs.v0 import request as alter_configs_v0
from kio.schema.alter_configs.v2 import request as alter_configs_v2
from kio.schema.alter_partition_reassignments.v0 import request as alter_partition_reassignments_v0
from kio.schema.alter_partition_reassignments.v1 import request as alter_partition_reassignments_v1
from kio.schema.alter_replica_log_dirs.v1 import request as alter_replica_log_dirs_v1
from kio.schema.alter_replica_log_dirs.v2 import request as alter_replica_log_dirs_v2
from kio.schema.alter_share_group_offsets.v0 import request as alter_share_group_offsets_v0
from kio.schema.alter_user_scram_credentials.v0 import request as alter_user_scram_credentials_v0
from kio.schema.api_versions.v0 import request as api_versions_v0
from kio.schema.api_versions.v4 import request as api_versions_v4
from kio.schema.consumer_group_describe.v0 import request as consumer_group_describe_v0
from kio.schema.consumer_group_describe.v1 import request as consumer_group_describe_v1
from kio.schema.consumer_group_heartbeat.v0 import request as consumer_group_heartbeat_v0
from kio.schema.consumer_group_heartbeat.v1 import request as consumer_group_heartbeat_v1
from kio.schema.create_acls.v1 import request as create_acls_v1
from kio.schema.create_acls.v3 import request as create_acls_v3
from kio.schema.create_partitions.v0 import request as create_partitions_v0
from kio.schema.create_partitions.v3 import request as create_partitions_v3
from kio.schema.create_topics.v2 import request as create_topics_v2
from kio.schema.create_topics.v7 import request as create_topics_v7
from kio.schema.delete_acls.v1 import request as delete_acls_v1
from kio.schema.delete_acls.v3 import request as delete_acls_v3
from kio.schema.delete_groups.v0 import request as delete_groups_v0
from kio.schema.delete_groups.v2 import request as delete_groups_v2
from kio.schema.delete_records.v0 import request as delete_records_v0
from kio.schema.delete_records.v2 import request as delete_records_v2
from kio.schema.delete_share_group_offsets.v0 import request as delete_share_group_offsets_v0
from kio.schema.delete_topics.v1 import request as delete_topics_v1
from kio.schema.delete_topics.v6 import request as delete_topics_v6
from kio.schema.describe_acls.v1 import request as describe_acls_v1
from kio.schema.describe_acls.v3 import request as describe_acls_v3
from kio.schema.describe_client_quotas.v0 import request as describe_client_quotas_v0
from kio.schema.describe_client_quotas.v1 import request as describe_client_quotas_v1
from kio.schema.describe_cluster.v0 import request as describe_cluster_v0
from kio.schema.describe_cluster.v2 import request as describe_cluster_v2
from kio.schema.describe_configs.v1 import request as describe_configs_v1
from kio.schema.describe_configs.v4 import request as describe_configs_v4
from kio.schema.describe_groups.v0 import request as describe_groups_v0
from kio.schema.describe_groups.v6 import request as describe_groups_v6
from kio.schema.describe_log_dirs.v1 import request as describe_log_dirs_v1
from kio.schema.describe_log_dirs.v5 import request as describe_log_dirs_v5
from kio.schema.describe_producers.v0 import request as describe_producers_v0
from kio.schema.describe_quorum.v0 import request as describe_quorum_v0
from kio.schema.describe_quorum.v2 import request as describe_quorum_v2
from kio.schema.describe_share_group_offsets.v0 import request as describe_share_group_offsets_v0
from kio.schema.describe_share_group_offsets.v1 import request as describe_share_group_offsets_v1
from kio.schema.describe_topic_partitions.v0 import request as describe_topic_partitions_v0
from kio.schema.describe_transactions.v0 import request as describe_transactions_v0
from kio.schema.describe_user_scram_credentials.v0 import request as describe_user_scram_credentials_v0
from kio.schema.elect_leaders.v0 import request as elect_leaders_v0
from kio.schema.elect_leaders.v2 import request as elect_leaders_v2
from kio.schema.end_txn.v0 import request as end_txn_v0
from kio.schema.end_txn.v5 import request as end_txn_v5
from kio.schema.find_coordinator.v0 import request as find_coordinator_v0
from kio.schema.find_coordinator.v6 import request as find_coordinator_v6
from kio.schema.heartbeat.v0 import request as heartbeat_v0
from kio.schema.heartbeat.v4 import request as heartbeat_v4
from kio.schema.incremental_alter_configs.v0 import request as incremental_alter_configs_v0
from kio.schema.incremental_alter_configs.v1 import request as incremental_alter_configs_v1
from kio.schema.init_producer_id.v0 import request as init_producer_id_v0
from kio.schema.init_producer_id.v5 import request as init_producer_id_v5
from kio.schema.join_group.v0 import request as join_group_v0
from kio.schema.join_group.v9 import request as join_group_v9
from kio.schema.leave_group.v0 import request as leave_group_v0
from kio.schema.leave_group.v5 import request as leave_group_v5
from kio.schema.list_config_resources.v0 import request as list_config_resources_v0
from kio.schema.list_config_resources.v1 import request as list_config_resources_v1
from kio.schema.list_groups.v0 import request as list_groups_v0
from kio.schema.list_groups.v5 import request as list_groups_v5
from kio.schema.list_offsets.v1 import request as list_offsets_v1
from kio.schema.list_offsets.v11 import request as list_offsets_v11
from kio.schema.list_partition_reassignments.v0 import request as list_partition_reassignments_v0
from kio.schema.list_transactions.v0 import request as list_transactions_v0
from kio.schema.list_transactions.v2 import request as list_transactions_v2
from kio.schema.metadata.v0 import request as metadata_v0
from kio.schema.metadata.v13 import request as metadata_v13
from kio.schema.offset_commit.v2 import request as offset_commit_v2
from kio.schema.offset_commit.v10 import request as offset_commit_v10
from kio.schema.offset_delete.v0 import request as offset_delete_v0
from kio.schema.offset_fetch.v1 import request as offset_fetch_v1
from kio.schema.offset_fetch.v10 import request as offset_fetch_v10
from kio.schema.offset_for_leader_epoch.v2 import request as offset_for_leader_epoch_v2
from kio.schema.offset_for_leader_epoch.v4 import request as offset_for_leader_epoch_v4
from kio.schema.sasl_authenticate.v0 import request as sasl_authenticate_v0
from kio.schema.sasl_authenticate.v2 import request as sasl_authenticate_v2
from kio.schema.sasl_handshake.v1 import request as sasl_handshake_v1
from kio.schema.share_group_describe.v1 import request as share_group_describe_v1
from kio.schema.share_group_heartbeat.v1 import request as share_group_heartbeat_v1
from kio.schema.sync_group.v0 import request as sync_group_v0
from kio.schema.sync_group.v5 import request as sync_group_v5
from kio.schema.txn_offset_commit.v0 import request as txn_offset_commit_v0
from kio.schema.txn_offset_commit.v5 import request as txn_offset_commit_v5
from kio.schema.write_txn_markers.v1 import request as write_txn_markers_v1
from kio.schema.write_txn_markers.v2 import request as write_txn_markers_v2

type ListOffsets = list_offsets_v1.ListOffsetsRequest | list_offsets_v11.ListOffsetsRequest
type ListOffsetsTopic = list_offsets_v1.ListOffsetsTopic | list_offsets_v11.ListOffsetsTopic
type ListOffsetsPartition = list_offsets_v1.ListOffsetsPartition | list_offsets_v11.ListOffsetsPartition
type Metadata = metadata_v0.MetadataRequest | metadata_v13.MetadataRequest
type MetadataTopic = metadata_v0.MetadataRequestTopic | metadata_v13.MetadataRequestTopic
type OffsetCommit = offset_commit_v2.OffsetCommitRequest | offset_commit_v10.OffsetCommitRequest
type OffsetCommitTopic = offset_commit_v2.OffsetCommitRequestTopic | offset_commit_v10.OffsetCommitRequestTopic
type OffsetCommitPartition = (
    offset_commit_v2.OffsetCommitRequestPartition | offset_commit_v10.OffsetCommitRequestPartition
)
type OffsetFetch = offset_fetch_v1.OffsetFetchRequest | offset_fetch_v10.OffsetFetchRequest
type OffsetFetchTopic = offset_fetch_v1.OffsetFetchRequestTopic | offset_fetch_v10.OffsetFetchRequestTopics
type OffsetFetchGroup = offset_fetch_v1.OffsetFetchRequest | offset_fetch_v10.OffsetFetchRequestGroup
type FindCoordinator = find_coordinator_v0.FindCoordinatorRequest | find_coordinator_v6.FindCoordinatorRequest
type JoinGroup = join_group_v0.JoinGroupRequest | join_group_v9.JoinGroupRequest
type Heartbeat = heartbeat_v0.HeartbeatRequest | heartbeat_v4.HeartbeatRequest
type LeaveGroup = leave_group_v0.LeaveGroupRequest | leave_group_v5.LeaveGroupRequest
type SyncGroup = sync_group_v0.SyncGroupRequest | sync_group_v5.SyncGroupRequest
type DescribeGroups = describe_groups_v0.DescribeGroupsRequest | describe_groups_v6.DescribeGroupsRequest
type ListGroups = list_groups_v0.ListGroupsRequest | list_groups_v5.ListGroupsRequest
SaslHandshake = sasl_handshake_v1.SaslHandshakeRequest
type ApiVersions = api_versions_v0.ApiVersionsRequest | api_versions_v4.ApiVersionsRequest
type CreateTopics = create_topics_v2.CreateTopicsRequest | create_topics_v7.CreateTopicsRequest
type NewTopic = create_topics_v2.CreatableTopic | create_topics_v7.CreatableTopic
type DeleteTopics = delete_topics_v1.DeleteTopicsRequest | delete_topics_v6.DeleteTopicsRequest
type DeleteRecords = delete_records_v0.DeleteRecordsRequest | delete_records_v2.DeleteRecordsRequest
type DeleteRecordsPartition = delete_records_v0.DeleteRecordsPartition | delete_records_v2.DeleteRecordsPartition
type InitProducerId = init_producer_id_v0.InitProducerIdRequest | init_producer_id_v5.InitProducerIdRequest
type OffsetForLeaderEpoch = (
    offset_for_leader_epoch_v2.OffsetForLeaderEpochRequest | offset_for_leader_epoch_v4.OffsetForLeaderEpochRequest
)
type LeaderEpochPartition = (
    offset_for_leader_epoch_v2.OffsetForLeaderPartition | offset_for_leader_epoch_v4.OffsetForLeaderPartition
)
type AddPartitionsToTxn = (
    add_partitions_to_txn_v0.AddPartitionsToTxnRequest | add_partitions_to_txn_v5.AddPartitionsToTxnRequest
)
TxnPartitions = add_partitions_to_txn_v5.AddPartitionsToTxnTransaction
type TxnTopic = add_partitions_to_txn_v0.AddPartitionsToTxnTopic | add_partitions_to_txn_v5.AddPartitionsToTxnTopic
type AddOffsetsToTxn = add_offsets_to_txn_v0.AddOffsetsToTxnRequest | add_offsets_to_txn_v4.AddOffsetsToTxnRequest
type EndTxn = end_txn_v0.EndTxnRequest | end_txn_v5.EndTxnRequest
type WriteTxnMarkers = write_txn_markers_v1.WriteTxnMarkersRequest | write_txn_markers_v2.WriteTxnMarkersRequest
type TxnMarker = write_txn_markers_v1.WritableTxnMarker | write_txn_markers_v2.WritableTxnMarker
type TxnMarkerTopic = write_txn_markers_v1.WritableTxnMarkerTopic | write_txn_markers_v2.WritableTxnMarkerTopic
type TxnOffsetCommit = txn_offset_commit_v0.TxnOffsetCommitRequest | txn_offset_commit_v5.TxnOffsetCommitRequest
type TxnOffsetCommitTopic = (
    txn_offset_commit_v0.TxnOffsetCommitRequestTopic | txn_offset_commit_v5.TxnOffsetCommitRequestTopic
)
type TxnOffsetCommitPartition = (
    txn_offset_commit_v0.TxnOffsetCommitRequestPartition | txn_offset_commit_v5.TxnOffsetCommitRequestPartition
)
type CommitPartition = OffsetCommitPartition | TxnOffsetCommitPartition
type DescribeAcls = describe_acls_v1.DescribeAclsRequest | describe_acls_v3.DescribeAclsRequest
type CreateAcls = create_acls_v1.CreateAclsRequest | create_acls_v3.CreateAclsRequest
type AclCreation = create_acls_v1.AclCreation | create_acls_v3.AclCreation
type DeleteAcls = delete_acls_v1.DeleteAclsRequest | delete_acls_v3.DeleteAclsRequest
type DeleteAclsFilter = delete_acls_v1.DeleteAclsFilter | delete_acls_v3.DeleteAclsFilter
type DescribeConfigs = describe_configs_v1.DescribeConfigsRequest | describe_configs_v4.DescribeConfigsRequest
type DescribedResource = describe_configs_v1.DescribeConfigsResource | describe_configs_v4.DescribeConfigsResource
type AlterConfigs = alter_configs_v0.AlterConfigsRequest | alter_configs_v2.AlterConfigsRequest
type ReplacedResource = alter_configs_v0.AlterConfigsResource | alter_configs_v2.AlterConfigsResource
type AlterReplicaLogDirs = (
    alter_replica_log_dirs_v1.AlterReplicaLogDirsRequest | alter_replica_log_dirs_v2.AlterReplicaLogDirsRequest
)
type DescribeLogDirs = describe_log_dirs_v1.DescribeLogDirsRequest | describe_log_dirs_v5.DescribeLogDirsRequest
type SaslAuthenticate = sasl_authenticate_v0.SaslAuthenticateRequest | sasl_authenticate_v2.SaslAuthenticateRequest
type CreatePartitions = create_partitions_v0.CreatePartitionsRequest | create_partitions_v3.CreatePartitionsRequest
type NewPartitions = create_partitions_v0.CreatePartitionsTopic | create_partitions_v3.CreatePartitionsTopic
type DeleteGroups = delete_groups_v0.DeleteGroupsRequest | delete_groups_v2.DeleteGroupsRequest
type ElectLeaders = elect_leaders_v0.ElectLeadersRequest | elect_leaders_v2.ElectLeadersRequest
type IncrementalAlterConfigs = (
    incremental_alter_configs_v0.IncrementalAlterConfigsRequest
    | incremental_alter_configs_v1.IncrementalAlterConfigsRequest
)
type IncrementalResource = (
    incremental_alter_configs_v0.AlterConfigsResource | incremental_alter_configs_v1.AlterConfigsResource
)
type IncrementalConfig = incremental_alter_configs_v0.AlterableConfig | incremental_alter_configs_v1.AlterableConfig
type AlteredResource = ReplacedResource | IncrementalResource
type AlterPartitionReassignments = (
    alter_partition_reassignments_v0.AlterPartitionReassignmentsRequest
    | alter_partition_reassignments_v1.AlterPartitionReassignmentsRequest
)
type ReassignedPartition = (
    alter_partition_reassignments_v0.ReassignablePartition | alter_partition_reassignments_v1.ReassignablePartition
)
ListPartitionReassignments = list_partition_reassignments_v0.ListPartitionReassignmentsRequest
OffsetDelete = offset_delete_v0.OffsetDeleteRequest
type DescribeClientQuotas = (
    describe_client_quotas_v0.DescribeClientQuotasRequest | describe_client_quotas_v1.DescribeClientQuotasRequest
)
type QuotaFilter = describe_client_quotas_v0.ComponentData | describe_client_quotas_v1.ComponentData
type AlterClientQuotas = (
    alter_client_quotas_v0.AlterClientQuotasRequest | alter_client_quotas_v1.AlterClientQuotasRequest
)
type QuotaEntry = alter_client_quotas_v0.EntryData | alter_client_quotas_v1.EntryData
type QuotaEntity = alter_client_quotas_v0.EntityData | alter_client_quotas_v1.EntityData
type QuotaOperation = alter_client_quotas_v0.OpData | alter_client_quotas_v1.OpData
DescribeUserScramCredentials = describe_user_scram_credentials_v0.DescribeUserScramCredentialsRequest
AlterUserScramCredentials = alter_user_scram_credentials_v0.AlterUserScramCredentialsRequest
ScramUpsertion = alter_user_scram_credentials_v0.ScramCredentialUpsertion
type ScramChange = ScramUpsertion | alter_user_scram_credentials_v0.ScramCredentialDeletion
type DescribeQuorum = describe_quorum_v0.DescribeQuorumRequest | describe_quorum_v2.DescribeQuorumRequest
type DescribeCluster = describe_cluster_v0.DescribeClusterRequest | describe_cluster_v2.DescribeClusterRequest
DescribeProducers = describe_producers_v0.DescribeProducersRequest
DescribeTransactions = describe_transactions_v0.DescribeTransactionsRequest
type ListTransactions = list_transactions_v0.ListTransactionsRequest | list_transactions_v2.ListTransactionsRequest
type ConsumerGroupHeartbeat = (
    consumer_group_heartbeat_v0.ConsumerGroupHeartbeatRequest
    | consumer_group_heartbeat_v1.ConsumerGroupHeartbeatRequest
)
type OwnedTopic = consumer_group_heartbeat_v0.TopicPartitions | consumer_group_heartbeat_v1.TopicPartitions
type ConsumerGroupDescribe = (
    consumer_group_describe_v0.ConsumerGroupDescribeRequest | consumer_group_describe_v1.ConsumerGroupDescribeRequest
)
type ListConfigResources = (
    list_config_resources_v0.ListConfigResourcesRequest | list_config_resources_v1.ListConfigResourcesRequest
)
DescribeTopicPartitions = describe_topic_partitions_v0.DescribeTopicPartitionsRequest
Cursor = describe_topic_partitions_v0.Cursor
ShareGroupHeartbeat = share_group_heartbeat_v1.ShareGroupHeartbeatRequest
ShareGroupDescribe = share_group_describe_v1.ShareGroupDescribeRequest
type DescribeShareGroupOffsets = (
    describe_share_group_offsets_v0.DescribeShareGroupOffsetsRequest
    | describe_share_group_offsets_v1.DescribeShareGroupOffsetsRequest
)
type ShareOffsetsGroup = (
    describe_share_group_offsets_v0.DescribeShareGroupOffsetsRequestGroup
    | describe_share_group_offsets_v1.DescribeShareGroupOffsetsRequestGroup
)
AlterShareGroupOffsets = alter_share_group_offsets_v0.AlterShareGroupOffsetsRequest
AlteredShareTopic = alter_share_group_offsets_v0.AlterShareGroupOffsetsRequestTopic
DeleteShareGroupOffsets = delete_share_group_offsets_v0.DeleteShareGroupOffsetsRequest
