"""etcd's tests that do not run, and those that fail only on kvshim, each with its reason.

The list is complete. docs/dev/suites.md shows it.
"""

from typing import Final

FAILPOINTS = "requires failpoints, which etcd's release builds also lack"
RELEASE = "requires the binary of the previous etcd release"
PROXY = "tests etcd's gRPC proxy, which is a separate program"
GO = "reads the debug log of Go's HTTP/2 library"
GATEWAY = "tests etcd's TCP gateway, which is a separate program"

LEFT_OUT: Final = {
    "common/TestAuthority": GO,
    "e2e/TestClusterUpgradeAfterPromotingMembers": RELEASE,
    "e2e/TestDefragNoSpace": FAILPOINTS,
    "e2e/TestDowngradeCancellationAfterDowngrading1InClusterOf3": RELEASE,
    "e2e/TestDowngradeCancellationAfterDowngrading2InClusterOf3": RELEASE,
    "e2e/TestDowngradeCancellationRightAfterEnablingClusterOf1": RELEASE,
    "e2e/TestDowngradeCancellationRightAfterEnablingClusterOf3": RELEASE,
    "e2e/TestDowngradeCancellationWithoutEnablingClusterOf1": RELEASE,
    "e2e/TestDowngradeCancellationWithoutEnablingClusterOf3": RELEASE,
    "e2e/TestDowngradeUpgrade2InClusterOf3": RELEASE,
    "e2e/TestDowngradeUpgradeClusterOf1": RELEASE,
    "e2e/TestDowngradeUpgradeClusterOf1WithSnapshot": RELEASE,
    "e2e/TestDowngradeUpgradeClusterOf3": RELEASE,
    "e2e/TestDowngradeUpgradeClusterOf3WithSnapshot": RELEASE,
    "e2e/TestFailoverOnDefrag": FAILPOINTS,
    "e2e/TestGateway": GATEWAY,
    "e2e/TestGrpcProxyAutoSync": PROXY,
    "e2e/TestGrpcProxyTLSVersions": PROXY,
    "e2e/TestGrpcproxyAndCommonName": PROXY,
    "e2e/TestGrpcproxyAndListenCipherSuite": PROXY,
    "e2e/TestIssue20271": FAILPOINTS,
    "e2e/TestLeaseRevokeDuringRenew": FAILPOINTS,
    "e2e/TestLeaseRevoke_ClientSwitchToOtherMember": FAILPOINTS,
    "e2e/TestLeaseRevoke_IgnoreOldLeader": FAILPOINTS,
    "e2e/TestMixVersionsSnapshotByAddingMember": RELEASE,
    "e2e/TestMixVersionsSnapshotByMockingPartition": RELEASE,
    "e2e/TestRecoverSnapshotBackend": FAILPOINTS,
    "e2e/TestReleaseUpgrade": RELEASE,
    "e2e/TestReleaseUpgradeWithRestart": RELEASE,
    "e2e/TestReproduce17780": FAILPOINTS,
    "e2e/TestReproduce19406": FAILPOINTS,
    "e2e/TestResumeCompactionOnTombstone": FAILPOINTS,
    "e2e/TestSnapDBDirSyncErrorRecovery": FAILPOINTS,
    "e2e/TestSnapDBReceiveCrashWindow": FAILPOINTS,
    "e2e/TestV2DeprecationSnapshotMatches": RELEASE,
    "e2e/TestV2DeprecationSnapshotRecover": RELEASE,
}
"""These tests check nothing that a client or an operator sees."""

FILES = "reads or corrupts etcd's data files; tests/system/cluster corrupts kvshim's instead"
ALL_FIRST = "one initial member never joins, and a new kvshim cluster waits for all"
HELD_UP = "delays a compaction with --compaction-sleep-interval, which kvshim ignores"
V2 = "`--v2-deprecation` is ignored, whatever its value"
FORCED = "`--force-new-cluster` is replaced by `kvshim recover`, so it cannot stay in a unit file"
DISCOVERY = "there is no discovery service: members are listed, or join with a token"

DIFFERENT: Final = {
    "e2e/TestBreakConsistentIndexNewerThanSnapshot": FILES,
    "e2e/TestClusterOf1UsingV3Discovery_1endpoint": DISCOVERY,
    "e2e/TestClusterOf1UsingV3Discovery_3endpoints": DISCOVERY,
    "e2e/TestClusterOf3UsingV3Discovery_1endpoint": DISCOVERY,
    "e2e/TestClusterOf3UsingV3Discovery_3endpoints": DISCOVERY,
    "e2e/TestClusterVersion": "members reach each other over TCP, not over Unix sockets",
    "e2e/TestCompactHashCheckDetectCorruption": FILES,
    "e2e/TestCompactHashCheckDetectCorruptionInterrupt": HELD_UP,
    "e2e/TestCompactHashCheckDetectCorruptionInterruptWithFeatureGate": HELD_UP,
    "e2e/TestCompactHashCheckDetectCorruptionWithFeatureGate": FILES,
    "e2e/TestCtlV3DefragOffline": FILES,
    "e2e/TestCtlV3SnapshotVersion": "snapshots report etcd 3.6, since they need nothing newer",
    "e2e/TestEtcdCorruptHash": FILES,
    "e2e/TestEtcdPeerCNAuth": ALL_FIRST,
    "e2e/TestEtcdPeerLocalAddr": ALL_FIRST,
    "e2e/TestEtcdPeerMultiCNAuth": ALL_FIRST,
    "e2e/TestEtcdPeerNameAuth": ALL_FIRST,
    "e2e/TestEtctlutlMigrate": FILES,
    "e2e/TestForceNewCluster": FORCED,
    "e2e/TestForceNewCluster_AddLearner_MemberCount": FORCED,
    "e2e/TestForceNewCluster_MemberCount": FORCED,
    "e2e/TestHTTPLivezReadyzHandler/corrupt": FILES,
    "e2e/TestNoMetricsMissing": "expects the metrics of Go, and of etcd's store and proxy",
    "e2e/TestPeriodicCheckDetectsCorruption": FILES,
    "e2e/TestRestoreCompactionRevBump": "expects etcdutl's revision, which the start raises again",
    "e2e/TestServerJsonLogging": "log lines have no `caller` field",
    "e2e/TestTLSClusterOf5UsingV3Discovery_1endpoint": DISCOVERY,
    "e2e/TestTLSClusterOf5UsingV3Discovery_3endpoints": DISCOVERY,
    "e2e/TestV2DeprecationEnforceDefaultValue": V2,
    "e2e/TestV2DeprecationNotYet": V2,
}
"""Tests that etcd passes, or parts of them."""
