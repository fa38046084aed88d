//go:build unix

package dynamodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/starling-db/starling/test/proctest"
)

// TestScripts runs testdata/*.txt. Each line of a script is a call of the Go SDK and its result:
//
//	GetItem TableName: users, Key: {pk: ann} -> Item: {pk: ann, age: 31}
//
// Parameters and results are YAML flow mappings without their outer braces; see decode and match.
// A result can also be ok, invalid (short for ValidationException), or an error type. Fields of the
// error can follow its type.
//
//   - An indented line continues the previous line.
//   - A line that ends with a comma is a header. Each following line that starts with | repeats the
//     header's call with additional or replaced parameters.
//   - "use NAME" sets the default TableName and ResourceArn.
//   - "await" before a call repeats it until three consecutive results match, one from each node.
//
// A script is first expanded as a text/template with scriptFuncs.
func TestScripts(t *testing.T) {
	c := startCluster(t)
	files, err := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatalf("found no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			must(t, err)
			runScript(t, c.db, string(text))
		})
	}
}

var scriptFuncs = template.FuncMap{
	"repeat": strings.Repeat,
	// unix returns the Unix time that is the given number of seconds from now.
	"unix": func(seconds int64) int64 { return time.Now().Unix() + seconds },
	// attrs returns AttributeDefinitions for a list such as "pk:S sk:N".
	"attrs": func(list string) string {
		list = regexp.MustCompile(`(\w+):(\w+)`).ReplaceAllString(list, "{AttributeName: $1, AttributeType: $2},")
		return "AttributeDefinitions: [" + list + "]"
	},
	// key returns a KeySchema for a list of partition key attributes and one of sort key attributes.
	"key": func(lists ...string) string {
		var elements string
		for i, list := range lists {
			for name := range strings.FieldsSeq(list) {
				elements += fmt.Sprintf("{AttributeName: %s, KeyType: %s},", name, []string{"HASH", "RANGE"}[i])
			}
		}
		return "KeySchema: [" + elements + "]"
	},
}

// runScript runs a script and reports every call that has an unexpected result.
func runScript(t testing.TB, db *dynamodb.Client, text string) {
	t.Helper()
	parsed, err := template.New("script").Funcs(scriptFuncs).Parse(text)
	must(t, err)
	var expanded strings.Builder
	must(t, parsed.Execute(&expanded, nil))
	s := script{db: db}
	for line := range strings.Lines(strings.ReplaceAll(expanded.String(), "\n ", " ")) {
		line = strings.TrimSpace(line)
		if err := s.runLine(t.Context(), line); err != nil {
			t.Errorf("%.400s\n%.600s", line, err)
		}
	}
}

// script is the state of a running script.
type script struct {
	db            *dynamodb.Client
	header, table string
}

func (s *script) runLine(ctx context.Context, line string) error {
	first, rest, _ := strings.Cut(line, " ")
	request, want, hasResult := strings.Cut(line, " -> ")
	switch {
	case first == "" || first == "#":
	case first == "use":
		s.table = rest
	case first == "|" && hasResult:
		return s.runLine(ctx, s.header+", "+rest)
	case first == "await" && hasResult:
		return poll(func() error { return cmp.Or(s.runLine(ctx, rest), s.runLine(ctx, rest), s.runLine(ctx, rest)) })
	case hasResult:
		out, err := s.call(ctx, first, strings.TrimLeft(request[len(first):], " "))
		return checkResult(out, err, strings.TrimSpace(want))
	case strings.HasSuffix(line, ","):
		s.header = strings.TrimSuffix(line, ",")
	default:
		return errors.New("expected a result, or a comma at the end of a header")
	}
	return nil
}

// call calls a method of the SDK by name. After CreateTable, it waits until the table is active.
func (s *script) call(ctx context.Context, operation, params string) (any, error) {
	operation = strings.TrimSuffix(operation, ",") // a header without parameters
	method := reflect.ValueOf(s.db).MethodByName(operation)
	if !method.IsValid() {
		return nil, fmt.Errorf("the SDK has no operation %s", operation)
	}
	fields, err := parseFields(params)
	if err != nil {
		return nil, err
	}
	in := reflect.New(method.Type().In(1).Elem())
	if arn := in.Elem().FieldByName("ResourceArn"); arn.IsValid() {
		described, err := s.db.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &s.table})
		if err != nil {
			return nil, fmt.Errorf("look up the ARN: %v", err) // not wrapped, so that no result matches it
		}
		arn.Set(reflect.ValueOf(described.Table.TableArn))
	}
	if err := s.decodeStruct(fields, in.Elem()); err != nil {
		return nil, err
	}
	results := method.Call([]reflect.Value{reflect.ValueOf(ctx), in, reflect.ValueOf(skipClientValidation)})
	err, _ = results[1].Interface().(error)
	if create, ok := in.Interface().(*dynamodb.CreateTableInput); ok && err == nil {
		err = awaitTable(ctx, s.db, *create.TableName)
	}
	return results[0].Interface(), err
}

// skipClientValidation lets a request without a required parameter reach the server.
func skipClientValidation(o *dynamodb.Options) {
	o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error {
		_, _ = stack.Initialize.Remove("OperationInputValidation") // absent if no parameter is required
		return nil
	})
}

func awaitTable(ctx context.Context, db *dynamodb.Client, name string) error {
	waiter := dynamodb.NewTableExistsWaiter(db, func(o *dynamodb.TableExistsWaiterOptions) {
		o.MinDelay, o.MaxDelay = 50*time.Millisecond, time.Second
	})
	return waiter.Wait(ctx, &dynamodb.DescribeTableInput{TableName: &name}, proctest.WaitTimeout)
}

// checkResult compares a call's output or error with the text that follows the arrow.
func checkResult(out any, err error, want string) error {
	code, rest, _ := strings.Cut(want, " ")
	if code == "invalid" {
		code = "ValidationException"
	}
	if strings.HasSuffix(code, "Exception") {
		apiErr, ok := errors.AsType[smithy.APIError](err)
		if !ok || apiErr.ErrorCode() != code || httpStatus(err) != http.StatusBadRequest {
			return fmt.Errorf("got error %v, want %s with status 400", err, code)
		}
		out, want = apiErr, rest
	} else if err != nil || want == "ok" {
		return err
	}
	fields, err := parseFields(want)
	if err != nil {
		return err
	}
	return match(fields, reflect.ValueOf(out))
}

// httpStatus returns the status code of a failed call, or 0 if no response arrived.
func httpStatus(err error) int {
	if response, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		return response.HTTPStatusCode()
	}
	return 0
}
