//go:build unix

package dynamodb

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/smithy-go"
)

// TestQuotas checks how the SDK's standard retryer treats the errors of quotas.
func TestQuotas(t *testing.T) {
	c := startTLSCluster(t)
	key := c.newUser(t, "admin")
	db := c.newSDKClient(key)
	createTable(t, db, "team")
	table, item := aws.String("team"), func(name string) map[string]types.AttributeValue {
		return map[string]types.AttributeValue{"pk": &types.AttributeValueMemberS{Value: name}}
	}
	var retried []error
	withRetries := func(o *dynamodb.Options) {
		o.Retryer = retry.NewStandard(func(o *retry.StandardOptions) {
			o.MaxAttempts, o.RateLimiter = 30, ratelimit.None
			backoff := retry.NewExponentialJitterBackoff(time.Second)
			o.Backoff = retry.BackoffDelayerFunc(func(attempt int, err error) (time.Duration, error) {
				retried = append(retried, err)
				return backoff.BackoffDelay(attempt, err)
			})
		})
	}

	t.Run("size", func(t *testing.T) {
		runScript(t, db, "use team\nPutItem Item: {pk: a} -> ok\nPutItem Item: {pk: b} -> ok")
		c.cli(t, "bucket alter team --max-bytes 1")
		writes := 0
		put := func(opts ...func(*dynamodb.Options)) error {
			writes++
			_, err := db.PutItem(t.Context(), &dynamodb.PutItemInput{TableName: table, Item: item(fmt.Sprint(writes))}, opts...)
			return err
		}
		must(t, poll(func() error {
			for range 30 { // every node coordinates some of them
				if put() == nil {
					return errors.New("the full table accepts writes")
				}
			}
			return nil
		}))
		err := put(withRetries)
		if e, ok := errors.AsType[smithy.APIError](err); !ok || e.ErrorCode() != "ValidationException" ||
			!strings.Contains(e.ErrorMessage(), `"team"`) || !strings.Contains(e.ErrorMessage(), "has reached its quota") {
			t.Errorf("a write to a full table: %v", err)
		}
		checkEqual(t, "retries", retried, nil)
		runScript(t, db, "use team\nGetItem Key: {pk: a} -> Item: {pk: a}\nDeleteItem Key: {pk: a} -> ok")
		c.cli(t, "bucket alter team --max-bytes none")
		runScript(t, db, "await PutItem TableName: team, Item: {pk: a} -> ok")
	})

	t.Run("rate", func(t *testing.T) {
		retried = nil
		c.cli(t, "user quota admin --requests 1")
		must(t, poll(func() error {
			for range 10 {
				if _, err := db.GetItem(t.Context(), &dynamodb.GetItemInput{TableName: table, Key: item("b")}, withRetries); err != nil {
					t.Fatalf("the retries did not succeed: %v", err)
				}
				if len(retried) > 0 {
					return nil
				}
			}
			return errors.New("no request was throttled")
		}))
		if retry.IsErrorThrottles(retry.DefaultThrottles).IsErrorThrottle(retried[0]) != aws.TrueTernary ||
			!strings.Contains(retried[0].Error(), "user admin has exceeded its quota of 1 requests per second") {
			t.Errorf("the SDK retried %v", retried[0])
		}
		runScript(t, db, strings.Repeat("DeleteItem TableName: team, Key: {pk: b} -> ok\n", 20))
	})
}
