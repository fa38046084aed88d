package dynamodb

import (
	"context"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transport/nodehttp"
	"github.com/starling-db/starling/node/admission"
)

// targetPrefix precedes the operation's name in the X-Amz-Target header.
const targetPrefix = "DynamoDB_20120810."

// requestLimits holds the body size limit and the timeout of a DynamoDB operation.
type requestLimits struct {
	maxBodyBytes int64
	// minTimeout is a lower bound on the operation's timeout, which is otherwise the node's request
	// timeout.
	minTimeout time.Duration
}

var (
	itemOpLimits      = requestLimits{maxBodyBytes: 16 << 20}
	multiItemOpLimits = requestLimits{maxBodyBytes: 16 << 20, minTimeout: 20 * time.Second}
	tableOpLimits     = requestLimits{maxBodyBytes: nodehttp.SmallBodyBytes, minTimeout: 20 * time.Second}
)

type operation struct {
	requestLimits
	handler
	queueAs admission.APIRequest
}

// queued returns an operation that waits for capacity before it is decoded; see admission.APIRequest.
func (o operation) queued(label string, rateItems int) operation {
	o.queueAs = admission.APIRequest{Op: label, RateItems: rateItems}
	return o
}

type handler interface {
	// run executes a request and returns the value to encode as its response.
	run(r *request, ctx context.Context, body []byte) (any, error)
}

// typedHandler is a handler whose request body is decoded into an Input and validated first.
type typedHandler[Input any] func(*request, context.Context, *Input) (any, error)

func (h typedHandler[Input]) run(r *request, ctx context.Context, body []byte) (any, error) {
	input := new(Input)
	if err := r.decode(ctx, body, input); err != nil {
		return nil, err
	}
	return h(r, metadata.WithBucketPins(ctx), input) // see tableInfo.pin
}

func newOperation[Input any](limits requestLimits, h typedHandler[Input]) operation {
	return operation{requestLimits: limits, handler: h}
}

// jsonObject is a JSON object in a response.
type jsonObject = map[string]any

var operations = map[string]operation{
	"GetItem":    newOperation(itemOpLimits, (*request).getItem).queued("get", 1),
	"PutItem":    newOperation(itemOpLimits, (*request).putItem).queued("put", 1),
	"UpdateItem": newOperation(itemOpLimits, (*request).updateItem).queued("change", 2),
	"DeleteItem": newOperation(itemOpLimits, (*request).deleteItem).queued("delete", 0),

	"Query":              newOperation(multiItemOpLimits, (*request).query).queued("query", 1),
	"Scan":               newOperation(multiItemOpLimits, (*request).scan).queued("scan", 0),
	"BatchGetItem":       newOperation(multiItemOpLimits, (*request).batchGetItem).queued("batch_get", 0),
	"BatchWriteItem":     newOperation(multiItemOpLimits, (*request).batchWriteItem).queued("batch_put", 0),
	"TransactGetItems":   newOperation(itemOpLimits, (*request).transactGetItems).queued("transact_get", 0),
	"TransactWriteItems": newOperation(itemOpLimits, (*request).transactWriteItems).queued("transact", 0),

	"ExecuteStatement":      newOperation(multiItemOpLimits, (*request).executeStatement).queued("statement", 0),
	"BatchExecuteStatement": newOperation(multiItemOpLimits, (*request).batchExecuteStatement).queued("statement", 0),
	"ExecuteTransaction":    newOperation(itemOpLimits, (*request).executeTransaction).queued("statement", 0),

	"CreateTable":       newOperation(tableOpLimits, (*request).createTable),
	"DescribeTable":     newOperation(tableOpLimits, (*request).describeTable),
	"UpdateTable":       newOperation(tableOpLimits, (*request).updateTable),
	"DeleteTable":       newOperation(tableOpLimits, (*request).deleteTable),
	"ListTables":        newOperation(tableOpLimits, (*request).listTables),
	"DescribeEndpoints": newOperation(tableOpLimits, (*request).describeEndpoints),
	"DescribeLimits":    newOperation(tableOpLimits, (*request).describeLimits),

	"DescribeTimeToLive": newOperation(tableOpLimits, (*request).describeTimeToLive),
	"UpdateTimeToLive":   newOperation(tableOpLimits, (*request).updateTimeToLive),
	"ListTagsOfResource": newOperation(tableOpLimits, (*request).listTagsOfResource),
	"TagResource":        newOperation(tableOpLimits, (*request).tagResource),
	"UntagResource":      newOperation(tableOpLimits, (*request).untagResource),

	"DescribeContinuousBackups": newOperation(tableOpLimits, (*request).describeContinuousBackups),
	"UpdateContinuousBackups":   newOperation(tableOpLimits, (*request).updateContinuousBackups),
	"RestoreTableToPointInTime": newOperation(tableOpLimits, (*request).restoreTableToPointInTime),
}

// unsupportedFeatures maps part of the name of an operation or parameter to the feature that it
// belongs to. The first match applies.
var unsupportedFeatures = []struct{ namePart, feature string }{
	{"Kinesis", "Kinesis streaming"},
	{"GlobalTable", "global tables"},
	{"Replica", "global tables"},
	{"MultiRegion", "global tables"},
	{"ResourcePolicy", "IAM policies; use starling user grant"},
	{"Backup", "on-demand backups; use RestoreTableToPointInTime"},
	{"Export", "exports to S3; use starling export"},
	{"Import", "imports from S3; use starling import"},
	{"RecoveryPeriodInDays", "the cluster's archive has one retention period"},
	{"Override", "change the restored table with UpdateTable"},
}

// unsupportedMessage returns the error message for an unknown operation or parameter.
func unsupportedMessage(kind, name string) string {
	message := "Starling does not support the " + kind + " " + name[:min(len(name), 100)]
	for _, u := range unsupportedFeatures {
		if strings.Contains(name, u.namePart) {
			return message + " (" + u.feature + ")"
		}
	}
	return message
}

// findOperation returns the operation that an X-Amz-Target header names.
func findOperation(target string) (operation, error) {
	name, hasPrefix := strings.CutPrefix(target, targetPrefix)
	op, found := operations[name]
	if !hasPrefix {
		name, hasPrefix = strings.CutPrefix(target, streamsTargetPrefix)
		op, found = streamOperations[name]
	}
	switch {
	case target == "":
		return op, errorf(unknownOperation, "a DynamoDB request needs an X-Amz-Target header; the HTTP API is under /v1")
	case !found || !hasPrefix:
		return op, errorf(unknownOperation, "%s", unsupportedMessage("operation", name))
	}
	return op, nil
}

// describeEndpoints tells SDKs that use endpoint discovery to keep their endpoint.
func (r *request) describeEndpoints(context.Context, *struct{}) (any, error) {
	return jsonObject{"Endpoints": []jsonObject{{"Address": r.http.Host, "CachePeriodInMinutes": 24 * 60}}}, nil
}
