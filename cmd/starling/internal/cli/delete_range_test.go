package cli

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

func TestDeleteRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRegions(t, "eu")
		c.mustRunLines(t, "set ann v --sort a", "set ann v --sort b", "set ann v --sort c", "set bob v")
		for _, args := range []string{"--prefix=", "--from=", "--all --to b", "--all --sort a", "--all bob", "--all --if-present"} {
			c.wantLine(t, "delete ann "+args, cmdenv.ExitUsage)
		}
		c.wantLine(t, "delete ann --from c", cmdenv.ExitOK, "deleted 1 item ")
		c.wantLine(t, "query default ann --count -o json", cmdenv.ExitOK, `{"count":2}`)

		c.cluster.Intercept(func(_ context.Context, _ string, m any) error {
			if req, ok := m.(*pb.DeleteRangeRequest); ok && len(req.GetResumeToken()) > 0 {
				return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_QUORUM_UNAVAILABLE, "no quorum")
			}
			return nil
		})
		failed := c.run(t, "delete", "ann", "--all")
		resume := regexp.MustCompile(`--resume=\S+`).FindString(failed.stderr)
		if failed.code == cmdenv.ExitOK || resume == "" {
			t.Fatalf("%+v", failed)
		}
		c.cluster.Intercept(nil)
		time.Sleep(time.Second)
		c.mustRunLines(t, "set ann later --sort b")
		c.wantLine(t, "delete ann --all -o json "+resume, cmdenv.ExitOK, `"deleted":1,"spared":1`)
		c.wantLine(t, "scan", cmdenv.ExitOK, "later", "bob")
	})
}

func TestDeleteRangeOfNumberKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &regionWorkload{cli: startRegions(t, "eu"), apiNode: "n1"}
		w.dynamoDB(t, "CreateTable", `{"TableName":"table","BillingMode":"PAY_PER_REQUEST",
			"KeySchema":[{"AttributeName":"p","KeyType":"HASH"},{"AttributeName":"s","KeyType":"RANGE"}],
			"AttributeDefinitions":[{"AttributeName":"p","AttributeType":"N"},{"AttributeName":"s","AttributeType":"N"}]}`)
		for _, sort := range []string{"2", "9", "10"} {
			w.dynamoDB(t, "PutItem", `{"TableName":"table","Item":{"p":{"N":"42"},"s":{"N":"`+sort+`"}}}`)
		}
		w.wantLine(t, "delete 42 --from 9 -b table", cmdenv.ExitOK, "deleted 2 items")
	})
}

func TestEmptyOrRepeatedFilterIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRegions(t, "eu")
		c.mustRunLines(t, "set ann v", "set ann v --sort a", "set ann v --sort b")
		for line, want := range map[string]string{
			"delete ann --prefix= --to a":                           "--prefix is empty",
			"delete ann --from b --from a":                          "--from is given twice",
			"delete ann --all --bucket=":                            "--bucket is empty",
			"delete ann --context=":                                 "--context is empty",
			"undo default --from 2m --to 1m --prefix ab --prefix a": "--prefix is given twice",
			"user grant app read -b default --prefix=":              "--prefix is empty",
			"user grant app read -b default --prefix ab --prefix a": "--prefix is given twice",
		} {
			if r := c.run(t, strings.Fields(line)...); r.code != cmdenv.ExitUsage || !strings.Contains(r.stderr, want) {
				t.Errorf("%s: got %+v, want %q", line, r, want)
			}
		}
		c.wantLine(t, "query default ann --count -o json", cmdenv.ExitOK, `{"count":3}`)
		c.wantLine(t, "delete ann --from b --from b", cmdenv.ExitOK, "deleted 1 item ")
		if r := c.run(t, "restore", "default", "--at=latest", "--to=copy", "--prefix="); !strings.Contains(r.stderr, "--prefix is empty") {
			t.Errorf("restore does not warn: %+v", r)
		}
	})
}
