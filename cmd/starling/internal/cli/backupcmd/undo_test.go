package backupcmd

import (
	"bufio"
	"errors"
	"strings"
	"testing"
	"unicode"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func TestUndoEscapesControlCharacters(t *testing.T) {
	const text = "a\x1b[2J\n\t\r\u009b\xff"
	items := func(yield func(client.UndoItem, error) bool) {
		yield(client.UndoItem{
			Key: client.NewKey(text, text), Change: "created", Outcome: client.UndoFailed, Reason: text,
		}, nil)
	}
	var table, raw strings.Builder
	x, y := &cmdenv.Env{Stdout: bufio.NewWriter(&table)}, &cmdenv.Env{Stdout: bufio.NewWriter(&raw)}
	err := errors.Join(writeUndoTable(x, new(client.Task), items), x.Stdout.Flush(),
		writeUndoLines(y, items), y.Stdout.Flush())
	if err != nil {
		t.Fatal(err)
	}
	for out, want := range map[string]string{table.String(): "\n\n", raw.String(): "\t\t\t\t\n"} {
		controls := strings.Map(func(r rune) rune {
			if unicode.IsControl(r) || r == unicode.ReplacementChar {
				return r
			}
			return -1
		}, out)
		if controls != want {
			t.Errorf("%q has the control characters %q, want %q", out, controls, want)
		}
	}
}

func TestUndoSummaryOfAnUnfinishedTask(t *testing.T) {
	done, failed := undoSummary(&client.Task{State: client.TaskDone}),
		undoSummary(&client.Task{State: client.TaskFailed})
	if done != "no changed items found" || failed != "no items processed" {
		t.Errorf("the summaries are %q and %q", done, failed)
	}
}

func TestUndoReportsTransactions(t *testing.T) {
	items := func(yield func(client.UndoItem, error) bool) {
		yield(client.UndoItem{Change: "updated", Outcome: client.UndoReverted, Transactional: true}, nil)
	}
	task := &client.Task{Counters: []client.TaskCounter{{Name: "transactional", Done: 1}}}
	var out strings.Builder
	env := cmdenv.New(cmdenv.Streams{Out: &out, Err: &out})
	err := errors.Join(writeUndoTable(env, task, items), writeUndoJSON(env, client.UndoRequest{}, task, items))
	if err != nil {
		t.Fatal(err)
	}
	warnAboutTransactions(env, client.UndoRequest{AllowPartial: true}, task)
	for _, want := range []string{
		"updated (transaction)", `"transactional":1`, `"transactional":true`, "reverted only in part",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the output lacks %q: %s", want, &out)
		}
	}
}

func TestUndoWarnsAboutExpiredValues(t *testing.T) {
	var out strings.Builder
	env := cmdenv.New(cmdenv.Streams{Out: &out, Err: &out})
	if warnAboutExpiredValues(env, new(client.Task)); out.Len() > 0 {
		t.Errorf("an undo without expired values warns: %s", &out)
	}
	warnAboutExpiredValues(env, &client.Task{Counters: []client.TaskCounter{{Name: "expired", Done: 70}}})
	if want := "deletes 70 of the updated items"; !strings.Contains(out.String(), want) {
		t.Errorf("the output lacks %q: %s", want, &out)
	}
}
