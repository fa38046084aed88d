//go:build unix

package proctest

import (
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestDocumentedUndoCommand recovers from a bad deployment with the commands in docs/operate/backup.md.
func TestDocumentedUndoCommand(t *testing.T) {
	long.Test(t)
	blocks := shellBlocks(t, "docs/operate/backup.md")
	i := slices.IndexFunc(blocks, func(block string) bool { return strings.HasPrefix(block, "starling history ") })
	if i < 0 || strings.Count(blocks[i], "\n") != 2 {
		t.Fatalf("the page has no block with a history and an undo command: %q", blocks)
	}
	recoverItem := strings.NewReplacer("2026-05-04T12:03:00Z", "$from", "2026-05-04T12:10:00Z", "$to").Replace(blocks[i])
	undo := strings.Replace(strings.Split(recoverItem, "\n")[1], " --key note:42", "", 1)
	out := runWithBackupsEnabled(t, `
now() { sleep 1; date -u +%Y-%m-%dT%H:%M:%SZ; }
{
	sleep 1
	starling bucket create notes
	for key in deleted updated repaired; do starling set $key old -b notes; done
	starling lease acquire released --ttl 1h -o json > held
	from=$(now)
	starling lease release released --token $(grep -o '"token":"[^"]*' held | cut -d'"' -f4)
	token=$(starling lease acquire acquired --ttl 1h)
	starling delete deleted -b notes
	for key in updated repaired created; do starling set $key bad -b notes; done
	to=$(now)
	starling set repaired good -b notes
} >&2
`+strings.TrimSuffix(undo, " --apply")+` -o raw | sort
`+undo+` || echo "exit $?"
for key in deleted updated repaired created; do starling get $key -b notes || printf "exit $?"; echo; done
`+undo+` --prefix rep --allow-partial -o json | sed -E 's/"(from|to|task)":"[^"]*",//g'
starling undo leases --from $from --to $to --apply -o raw | sort
starling lease release acquired --token $token >&2
for args in "notes --from $to --to $from" "notes --from $from --to 2999-01-01T00:00:00Z" "notes --from 1h --to $to" "none --from $from --to $to"; do
	starling undo $args || echo "exit $?"
done
starling task list | grep -c undo
starling set note:42 apples -b notes >&2
from=$(now)
starling set note:42 pears -b notes >&2
to=$(now)
starling undo notes --from $from --to $to >&2 # waits for the archive
{
`+recoverItem+`} | grep -o -e apples -e pears | sort -u
starling get note:42 -b notes; echo
`)
	want := "skipped\twritten-since\tupdated\trepaired\t\n" +
		"would-revert\t\tcreated\tcreated\t\n" +
		"would-revert\t\tdeleted\tdeleted\t\n" +
		"would-revert\t\tupdated\tupdated\t\n" +
		`KEY       SORT  CHANGE   OUTCOME   REASON
created         created  reverted
deleted         deleted  reverted
updated         updated  reverted
repaired        updated  skipped   written-since
exit 1
old
old
good
exit 5
{"bucket":"notes","apply":true,"state":"done","counts":{"changed":1,"already_reverted":0,"would_revert":0,"reverted":0,"skipped":1,` +
		`"overwrote":0,"failed":0},"items":[{"partition_key":"repaired","sort_key":"","change":"updated","outcome":"skipped","reason":"written-since"}]}
` + "skipped\tlease\tcreated\tacquired\t\nskipped\tlease\tdeleted\treleased\t\n" + `exit 2
exit 2
exit 5
exit 5
4
apples
pears
apples
`
	if !strings.HasSuffix(out, want) {
		t.Errorf("got\n%s\nwant it to end with\n%s", out, want)
	}
}
