package taskcmd

import (
	"bufio"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// The progress of a restore is not recorded, so a finished one has no count to show.
func TestTaskListOmitsAnUnknownCount(t *testing.T) {
	var out strings.Builder
	env := &cmdenv.Env{Stdout: bufio.NewWriter(&out)}
	err := showTasks(env, &client.Tasks{Tasks: []client.Task{
		{ID: "restore:a", Kind: "restore", State: client.TaskDone},
		{ID: "n1:b", Kind: "undo", State: client.TaskDone, Counters: []client.TaskCounter{{Name: "changed"}}},
	}})
	if err := errors.Join(err, env.Stdout.Flush()); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(out.String(), "\n")
	if slices.Contains(strings.Fields(lines[1]), "0") || !slices.Contains(strings.Fields(lines[2]), "0") {
		t.Errorf("only the undo should have the count 0:\n%s", &out)
	}
}
