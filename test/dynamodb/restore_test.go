//go:build unix

package dynamodb

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
)

func TestPointInTimeRestore(t *testing.T) {
	archive, key := t.TempDir(), filepath.Join(t.TempDir(), "key")
	runStarling(t, "backup", "init", archive, "--key", key)
	c := startCluster(t, "--archive", archive, "--archive-key", key)
	c.cli(t, "backup enable")
	runScript(t, c.db, `use source
CreateTable BillingMode: PAY_PER_REQUEST, {{attrs "pk:S g:N"}}, {{key "pk"}},
  GlobalSecondaryIndexes: [{IndexName: global, {{key "g"}}, Projection: {ProjectionType: ALL}}],
  Tags: [{Key: a, Value: b}], DeletionProtectionEnabled: true -> ok
UpdateTimeToLive TimeToLiveSpecification: {Enabled: true, AttributeName: expires} -> ok
await UpdateContinuousBackups PointInTimeRecoverySpecification: {PointInTimeRecoveryEnabled: true}
  -> ContinuousBackupsDescription: {PointInTimeRecoveryDescription: {PointInTimeRecoveryStatus: ENABLED}}
TransactWriteItems TransactItems: [{Put: {Item: {pk: a, g: 1}}}, {Put: {Item: {pk: b}}}] -> ok`)
	before := c.awaitRestorable(t, "source")
	runScript(t, c.db, `use source
PutItem Item: {pk: a, g: 2} -> ok
DeleteItem Key: {pk: b} -> ok`)
	c.awaitRestorable(t, "source")

	runScript(t, c.db, strings.ReplaceAll(`use earlier
RestoreTableToPointInTime SourceTableName: source, TargetTableName: earlier, RestoreDateTime: BEFORE,
| SourceTableName: ~ -> invalid
| SourceTableName: unknown -> TableNotFoundException
| TargetTableName: a -> invalid
| TargetTableName: source -> TableAlreadyExistsException
| TargetTableName: default -> TableAlreadyExistsException
| UseLatestRestorableTime: true -> invalid
| RestoreDateTime: ~ -> invalid
| RestoreDateTime: 2001-01-01 -> InvalidRestoreTimeException
| RestoreDateTime: 2101-01-01 -> InvalidRestoreTimeException
| -> TableDescription: {TableName: earlier, RestoreSummary: {SourceTableArn: !contains table/source}}
| TargetTableName: latest, RestoreDateTime: ~, UseLatestRestorableTime: true -> ok
await DescribeTable -> Table: {TableStatus: ACTIVE, GlobalSecondaryIndexes: [{IndexStatus: ACTIVE}]}
DescribeTable -> Table: {RestoreSummary: {SourceTableArn: !contains table/source, RestoreInProgress: false,
  RestoreDateTime: present}}
Scan -> Items: !unordered [{pk: a, g: 1}, {pk: b}]
Scan IndexName: global -> Items: [{pk: a, g: 1}]
UpdateItem Key: {pk: a}, UpdateExpression: "SET g = g + g", ReturnValues: ALL_NEW -> Attributes: {pk: a, g: 2}
await DescribeTable TableName: latest -> Table: {TableStatus: ACTIVE}
Scan TableName: latest -> Items: [{pk: a, g: 2}]

# A restored table has no TTL, tags or deletion protection.
DescribeTimeToLive -> TimeToLiveDescription: {TimeToLiveStatus: DISABLED}
ListTagsOfResource -> Tags: []
DeleteTable -> ok`, "BEFORE", before.Format(time.RFC3339Nano)))
	c.checkRecoverySetting(t)
}

// checkRecoverySetting needs an archive, and disables it.
func (c *cluster) checkRecoverySetting(t *testing.T) {
	const prelude = `use setting
{{$set := "UpdateContinuousBackups PointInTimeRecoverySpecification: {PointInTimeRecoveryEnabled:"}}
{{$status := "ContinuousBackupsDescription: {PointInTimeRecoveryDescription: {PointInTimeRecoveryStatus:"}}
{{$restore := "RestoreTableToPointInTime SourceTableName: setting, TargetTableName: copy, UseLatestRestorableTime: true"}}
`
	createTable(t, c.db, "setting")
	createTable(t, c.db, "unset")
	runScript(t, c.db, prelude+`DescribeContinuousBackups -> {{$status}} ENABLED}}
{{$set}} false} -> {{$status}} DISABLED}}
DescribeContinuousBackups -> {{$status}} DISABLED, LatestRestorableDateTime: ~}}
PutItem Item: {pk: a} -> ok`)
	c.awaitRestorable(t, "unset")
	runScript(t, c.db, prelude+`{{$restore}} -> PointInTimeRecoveryUnavailableException
{{$set}} true} -> {{$status}} ENABLED}}
{{$restore}} -> ok
await Scan TableName: copy -> Items: [{pk: a}]`)
	c.cli(t, "backup disable")
	runScript(t, c.db, prelude+`await DescribeContinuousBackups TableName: unset -> {{$status}} DISABLED}}
DescribeContinuousBackups -> {{$status}} ENABLED, LatestRestorableDateTime: ~}, ContinuousBackupsStatus: DISABLED}
{{$set}} true} -> ContinuousBackupsUnavailableException
{{$set}} false} -> {{$status}} DISABLED}}`)
}

// awaitRestorable waits until every node reports a restorable time after all previous writes, and
// returns such a time.
func (c *cluster) awaitRestorable(t *testing.T, table string) (latest time.Time) {
	now, in := time.Now(), &dynamodb.DescribeContinuousBackupsInput{TableName: &table}
	must(t, poll(func() error {
		for range c.endpoints {
			out, err := c.db.DescribeContinuousBackups(t.Context(), in)
			if err != nil {
				return err
			}
			recovery := out.ContinuousBackupsDescription.PointInTimeRecoveryDescription
			if latest = aws.ToTime(recovery.LatestRestorableDateTime); !latest.After(now) {
				return fmt.Errorf("the latest restorable time is %v, want one after %v", latest, now)
			}
		}
		return nil
	}))
	return latest
}
