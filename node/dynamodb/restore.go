package dynamodb

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/table"
)

type restoreTableInput struct {
	SourceTableName         string `check:"name"`
	SourceTableArn          string `check:"arn"`
	TargetTableName         string `check:"required,name"`
	RestoreDateTime         *float64
	UseLatestRestorableTime bool
}

func (in *restoreTableInput) nativeRequest() (restore client.RestoreRequest, err error) {
	switch {
	case !exactlyOne(in.SourceTableName != "", in.SourceTableArn != ""):
		return restore, invalidf("exactly one of SourceTableName and SourceTableArn is required")
	case !exactlyOne(in.RestoreDateTime != nil, in.UseLatestRestorableTime):
		return restore, invalidf("exactly one of RestoreDateTime and UseLatestRestorableTime is required")
	case in.RestoreDateTime == nil:
	case *in.RestoreDateTime < 1 || *in.RestoreDateTime > 1<<33: // to Starling, 0 means the latest time
		return restore, errorf(invalidRestoreTime, "RestoreDateTime is out of range")
	default:
		restore.At = time.Unix(int64(*in.RestoreDateTime), 0)
	}
	restore.To = in.TargetTableName
	restore.Bucket, err = parseTableName(cmp.Or(in.SourceTableName, in.SourceTableArn))
	return restore, err
}

func (r *request) restoreTableToPointInTime(ctx context.Context, in *restoreTableInput) (any, error) {
	restore, err := in.nativeRequest()
	if err != nil {
		return nil, err
	}
	if err := r.refreshTables(ctx); err != nil {
		return nil, err
	}
	if _, exists := r.node.Metadata().Bucket(restore.To); exists {
		return nil, errorf(tableAlreadyExists, "Table already exists: %s", restore.To)
	}
	source := r.localTable(restore.Bucket)
	if source != nil && isRecoveryTurnedOff(source.Schema) {
		return nil, recoveryTurnedOffError(restore.Bucket)
	}
	// The source table may have been deleted, so its schema may exist only in the archive. Use a
	// dry run (restore.Apply is false) to check that the archived bucket is a table.
	plan, err := r.client.RestoreBucket(ctx, restore)
	if err != nil {
		return nil, r.restoreError(ctx, restore.Bucket, err)
	}
	archived, err := table.ParseSchema(plan.Bucket.Schema)
	if err != nil {
		return nil, errorf(tableNotFound, "cannot restore %s: %v", restore.Bucket, err)
	}
	if source == nil && isRecoveryTurnedOff(archived) {
		return nil, recoveryTurnedOffError(restore.Bucket)
	}
	// The time of the plan must not be refused as inexact if the caller asked for the latest time.
	restore.At, restore.Apply, restore.AllowInexact = plan.At, true, in.UseLatestRestorableTime
	if _, err := r.client.RestoreBucket(ctx, restore); err != nil {
		return nil, r.restoreError(ctx, restore.Bucket, err)
	}
	t, err := r.findTable(ctx, restore.To)
	if err != nil {
		return nil, err
	}
	d := newTableDescription(t.Schema, t.clientBucket(), nil, 0)
	summary := jsonObject{
		"SourceTableArn": arnPrefix + restore.Bucket, "RestoreDateTime": unixSeconds(plan.At),
		"RestoreInProgress": t.bucket.Restore != nil,
	}
	if !plan.Exact.IsZero() {
		plan.Warnings = append(plan.Warnings, "the archive has no exact state for this time, so items can have older values")
	}
	if len(plan.Warnings) > 0 { // the DynamoDB API has no member for warnings
		summary["StarlingWarnings"] = plan.Warnings
	}
	d.RestoreSummary = summary
	return jsonObject{"TableDescription": d}, nil
}

// restoreError converts an error from RestoreBucket to a DynamoDB exception. Starling uses the same
// error for causes that DynamoDB distinguishes, so restoreError checks whether the table is missing
// or backups are disabled. If neither applies, it reports an invalid restore time.
func (r *request) restoreError(ctx context.Context, source string, err error) error {
	if !errors.Is(err, client.ErrArchive) && !errors.Is(err, client.ErrUnknownBucket) {
		return replaceErrorType(err, resourceInUse, tableAlreadyExists)
	}
	message := toAPIError(err).Message
	status, statusErr := r.fetchRecoveryStatus(ctx, source)
	switch {
	case hasErrorType(statusErr, tableNotFound):
		return errorf(tableNotFound, "table %s does not exist and cannot be restored: %s", source, message)
	case !status.archive.On:
		return errorf(recoveryUnavailable, "%s", message)
	}
	return errorf(invalidRestoreTime, "%s", message)
}
