package itemcmd

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// A retried addition cannot return the new value if another client has since written the counter.
// The output must not show that unknown value as 0.
func TestUnknownCounterValue(t *testing.T) {
	known := &client.Added{Number: 7, Written: &client.Written{Dot: client.Dot{HLC: 1, Actor: 1}}}
	unknown := &client.Added{Written: &client.Written{Repeated: true}}
	for _, c := range []struct {
		added *client.Added
		as    cmdenv.Format
		want  string
		notes bool
	}{
		{known, cmdenv.Table, "7\n", false},
		{known, cmdenv.JSON, `"number":7,`, false},
		{unknown, cmdenv.Table, "", true},
		{unknown, cmdenv.JSON, `"number":null,`, true},
	} {
		var out, errs bytes.Buffer
		env := cmdenv.New(cmdenv.Streams{Out: &out, Err: &errs})
		env.Output = c.as
		if err := errors.Join(showCounterResult(env, &requestFlags{env: env}, c.added),
			env.Stdout.Flush()); err != nil {
			t.Fatal(err)
		}
		if got := out.String(); !strings.Contains(got, c.want) || c.want == "" && got != "" ||
			c.notes != (errs.Len() > 0) {
			t.Errorf("stdout = %q, stderr = %q, want %q", got, errs.String(), c.want)
		}
	}
}
