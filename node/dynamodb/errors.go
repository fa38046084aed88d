package dynamodb

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// errorType is the qualified name of a DynamoDB exception.
type errorType string

const (
	dynamoDBNamespace errorType = "com.amazonaws.dynamodb.v20120810#"
	commonNamespace   errorType = "com.amazon.coral.service#"
	validationError   errorType = "com.amazon.coral.validate#ValidationException"

	accessDenied        = commonNamespace + "AccessDeniedException"
	expiredToken        = commonNamespace + "ExpiredTokenException"
	incompleteSignature = commonNamespace + "IncompleteSignatureException"
	invalidSignature    = commonNamespace + "InvalidSignatureException"
	missingCredentials  = commonNamespace + "MissingAuthenticationTokenException"
	serializationError  = commonNamespace + "SerializationException"
	unknownOperation    = commonNamespace + "UnknownOperationException"
	unrecognizedClient  = commonNamespace + "UnrecognizedClientException"

	backupsUnavailable  = dynamoDBNamespace + "ContinuousBackupsUnavailableException"
	conditionFailed     = dynamoDBNamespace + "ConditionalCheckFailedException"
	duplicateItem       = dynamoDBNamespace + "DuplicateItemException"
	idempotencyMismatch = dynamoDBNamespace + "IdempotentParameterMismatchException"
	internalServerError = dynamoDBNamespace + "InternalServerError"
	invalidRestoreTime  = dynamoDBNamespace + "InvalidRestoreTimeException"
	limitExceeded       = dynamoDBNamespace + "LimitExceededException"
	recoveryUnavailable = dynamoDBNamespace + "PointInTimeRecoveryUnavailableException"
	resourceInUse       = dynamoDBNamespace + "ResourceInUseException"
	resourceNotFound    = dynamoDBNamespace + "ResourceNotFoundException"
	serviceUnavailable  = dynamoDBNamespace + "ServiceUnavailable"
	tableAlreadyExists  = dynamoDBNamespace + "TableAlreadyExistsException"
	tableNotFound       = dynamoDBNamespace + "TableNotFoundException"
	throttled           = dynamoDBNamespace + "ThrottlingException"
	transactionCanceled = dynamoDBNamespace + "TransactionCanceledException"
	transactionConflict = dynamoDBNamespace + "TransactionConflictException"
)

// apiError is an error response. If a write to an item fails with HTTP status 500, its outcome is
// unknown. Any other error status means that the write had no effect.
type apiError struct {
	Type errorType `json:"__type"`
	// DynamoDB capitalizes the name of the message field in some exceptions, and some SDKs accept only
	// the exact name, so responses have both.
	Message            string `json:"message"`
	CapitalizedMessage string `json:"Message"`
	// Item is the item that did not meet a condition, if the request asked for it.
	Item                attr.Item            `json:",omitempty"`
	CancellationReasons []cancellationReason `json:",omitempty"`

	status        int
	isBucketQuota bool
	// A transaction treats these two kinds of ValidationException differently from the others.
	isKeyMismatch, isEmptyKey bool
}

func (e *apiError) Error() string { return e.Message }

func (e *apiError) withStatus(status int) *apiError {
	e.status = status
	return e
}

func errorf(t errorType, format string, args ...any) *apiError {
	message := fmt.Sprintf(format, args...)
	return &apiError{Type: t, Message: message, CapitalizedMessage: message, status: http.StatusBadRequest}
}

// invalidf returns a ValidationException with a formatted message.
func invalidf(format string, args ...any) *apiError { return errorf(validationError, format, args...) }

// asValidationError converts err to a ValidationException. It returns nil if err is nil.
func asValidationError(err error) error {
	if err == nil {
		return nil
	}
	e := invalidf("%.1000v", err)
	e.isKeyMismatch, e.isEmptyKey = table.IsKeyMismatch(err), table.IsEmptyKey(err)
	return e
}

func unavailablef(format string, args ...any) *apiError {
	return errorf(serviceUnavailable, format, args...).withStatus(http.StatusServiceUnavailable)
}

func internalf(format string, args ...any) *apiError {
	return errorf(internalServerError, format, args...).withStatus(http.StatusInternalServerError)
}

// errorTypeByReason maps Starling's error reasons to DynamoDB exceptions. It takes precedence over
// errorTypeByCode.
var errorTypeByReason = map[string]errorType{
	"RESTORING":            resourceNotFound,
	"UNKNOWN_INDEX":        validationError,
	"INDEX_BUILDING":       validationError,
	"VALUE_TOO_LARGE":      validationError,
	"TRANSACTION_CONFLICT": transactionConflict,
	"IDEMPOTENCY_MISMATCH": idempotencyMismatch,
	"CLOCK_OFFSET":         serviceUnavailable,
	"DISK_FULL":            serviceUnavailable,
	"BUCKET_QUOTA":         validationError, // SDKs would retry LimitExceededException
	"STALE_EPOCH":          serviceUnavailable,
}

var errorTypeByCode = map[codes.Code]errorType{
	codes.InvalidArgument:    validationError,
	codes.FailedPrecondition: validationError,
	codes.Unauthenticated:    unrecognizedClient,
	codes.PermissionDenied:   accessDenied,
	codes.NotFound:           resourceNotFound,
	codes.AlreadyExists:      resourceInUse,
	codes.ResourceExhausted:  throttled,
	codes.Unavailable:        serviceUnavailable,
	codes.DeadlineExceeded:   serviceUnavailable,
	codes.Canceled:           serviceUnavailable,
}

// toAPIError converts a non-nil error from this package, the Go client or the node to a DynamoDB
// error response.
func toAPIError(err error) *apiError {
	if e, ok := errors.AsType[*apiError](err); ok {
		return e
	}
	e, ok := errors.AsType[*client.Error](err)
	if !ok {
		s := status.Convert(err)
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
			s = status.FromContextError(err)
		}
		e = &client.Error{Code: s.Code(), Message: s.Message()}
	}
	t, known := errorTypeByReason[e.Reason]
	if !known {
		t, known = errorTypeByCode[e.Code]
	}
	switch {
	case !known || e.Is(client.ErrOutcomeUnknown):
		return internalf("%s", e.Message)
	case e.Reason == "INDEX_BUILDING":
		return errorf(t, "%s: %s", attr.IndexBackfilling, e.Message)
	case e.Is(client.ErrBucketQuota):
		full := errorf(t, "%s", e.Message)
		full.isBucketQuota = true
		return full
	case t == serviceUnavailable:
		return unavailablef("%s", e.Message)
	}
	return errorf(t, "%s", e.Message)
}

// hasErrorType reports whether err is reported as the exception t.
func hasErrorType(err error, t errorType) bool { return err != nil && toAPIError(err).Type == t }

// replaceErrorType converts an exception of type "from" to one of type "to" with the same message. It
// returns other errors unchanged.
func replaceErrorType(err error, from, to errorType) error {
	if hasErrorType(err, from) {
		return errorf(to, "%s", toAPIError(err).Message)
	}
	return err
}
