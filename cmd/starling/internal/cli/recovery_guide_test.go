package cli

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// operator recovers data as a person would: it pastes printed text into a shell.
type operator struct {
	*guardedTable
	dir string // holds the archive and its key
}

// withOperator starts a cluster, and enables backups. The first full backup has not ended when test starts.
func withOperator(t *testing.T, test func(operator)) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("bash is not installed")
	}
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		o := operator{startGuardedTable(t, configure), s.dir}
		o.step()
		o.step("backup enable")
		test(o)
	})
}

// step runs commands, and then waits for the middle of a later second.
func (o operator) step(lines ...string) {
	o.Helper()
	for _, line := range lines {
		o.paste("starling " + line)
	}
	time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(2400 * time.Millisecond)))
}

// try runs a command line that bash has split into words.
func (o operator) try(line string) runResult {
	o.Helper()
	words, err := exec.Command("bash", "-c", `starling() { printf '%s\0' "$@"; }; `+line).Output()
	if err != nil {
		o.Fatalf("bash cannot run %s: %v", line, err)
	}
	r := o.cli.run(o, strings.Split(strings.TrimSuffix(string(words), "\x00"), "\x00")...)
	o.Logf("$ %s\n%s%s", line, r.out, r.stderr)
	return r
}

// paste is like try for a command that must succeed.
func (o operator) paste(line string) runResult {
	o.Helper()
	r := o.try(line)
	if r.code != cmdenv.ExitOK {
		o.Fatalf("%s: exit %d", line, r.code)
	}
	return r
}

// find returns the first group of the first match of pattern, in which ^ and $ match at each line.
func (o operator) find(text, pattern string) string {
	o.Helper()
	match := regexp.MustCompile("(?m)" + pattern).FindStringSubmatch(text)
	if match == nil {
		o.Fatalf("nothing matches %s in:\n%s", pattern, text)
	}
	return match[1]
}

// follow runs the command with the given verb that r suggests.
func (o operator) follow(r runResult, verb string) runResult {
	o.Helper()
	return o.paste(o.find(r.stderr, `^  (starling `+verb+` .*)$`))
}

// previewAndApply runs the preview that r suggests, and then the command that the preview suggests.
func (o operator) previewAndApply(r runResult, verb string) {
	o.Helper()
	o.follow(o.follow(r, verb), verb)
}

func (o operator) wantOutput(line, want string) {
	o.Helper()
	if got := o.paste(line).out; got != want {
		o.Errorf("%s printed %q, want %q", line, got, want)
	}
}

func (o operator) wantNote(r runResult, want string) {
	o.Helper()
	if !strings.Contains(r.stderr, want) {
		o.Errorf("want %q in %q", want, r.stderr)
	}
}

// TestBackupGuide runs the guide's commands. It replaces their times with those that history prints.
func TestBackupGuide(t *testing.T) {
	guide, err := os.ReadFile("../../../../docs/operate/backup.md")
	if err != nil {
		t.Fatal(err)
	}
	withOperator(t, func(o operator) {
		o.step("bucket create notes -n 1", "bucket create tags -n 1 --conflict merge")
		o.step("set note:42 older -b notes", "element add user:42 red -b tags", "element add user:42 blue -b tags")
		o.step("set note:42 good -b notes")
		o.step("set note:42 bad -b notes")
		command := func(start string) string { return o.find(string(guide), `^(starling `+start+`.*)$`) }

		history := o.paste(command("history note:42"))
		good := o.find(history.out, `^(\S+) .* good$`)
		printed := strings.NewReplacer("2026-05-04T12:03:00Z", good,
			"--archive backups", "--archive "+filepath.Join(o.dir, "archive"), "starling.key", filepath.Join(o.dir, "key"))
		o.wantOutput(printed.Replace(command("get note:42")), "good")
		o.find(o.paste(printed.Replace(command("export notes"))).out, `("good")`)
		o.follow(o.paste(printed.Replace(command("restore notes"))), "restore")
		o.wantValues("notes-before", "good")
		o.previewAndApply(history, "undo")
		o.wantValues("notes", "good")

		o.step()
		o.paste("starling undo notes --key note:42 --apply --to 0s --from " + o.find(history.out, `^(\S+) .* older$`))
		o.wantValues("notes", "older")

		time.Sleep(20 * time.Minute)
		o.step("delete user:42 --all -b tags", "element add user:420 green -b tags")
		time.Sleep(10 * time.Minute)
		preview := o.paste(command("undo tags"))
		time.Sleep(10 * time.Minute) // the relative times now select a window without the delete
		o.follow(preview, "undo")
		o.wantOutput("starling element list user:42 -b tags", "blue\nred\n")
		o.wantOutput("starling element list user:420 -b tags", "green\n")

		o.step("bucket drop notes")
		o.previewAndApply(o.paste(command("history note:42")), "restore")
		o.wantValues("notes", "older")
	})
}

func TestTimeOfAChangeIsNotSilentlyRounded(t *testing.T) {
	withOperator(t, func(o operator) {
		o.step("bucket create b -n 1")
		o.step("set k older -b b")
		o.step("set k good -b b")
		var entry struct{ Time, At string }
		o.ok(nil, json.Unmarshal([]byte(o.find(o.paste("starling history k -b b -o json").out, `^(.*"good".*)$`)), &entry))
		onTheSecond := entry.Time[:len("2006-01-02T15:04:05")] + ".000Z"
		for _, command := range []string{
			"get k -b b", "get k -b b -o json", "restore b --to copy",
			"export b --archive " + filepath.Join(o.dir, "archive") + " --key " + filepath.Join(o.dir, "key"),
		} {
			o.wantNote(o.paste("starling "+command+" --at "+entry.Time), "use --at "+entry.At)
			o.wantNote(o.paste("starling "+command+" --at "+onTheSecond), "use --at "+entry.At)
		}
		at, err := time.Parse(time.RFC3339, entry.At)
		o.ok(nil, err)
		if r := o.paste("starling get k -b b --at " + at.In(time.FixedZone("", 19800)).Format(time.RFC3339)); r.out != "good" || r.stderr != "" {
			o.Errorf("a whole second in another time zone gives %+v", r)
		}
		for offset, want := range map[time.Duration]int{0: 0, -time.Millisecond: 1} {
			past, err := o.native.GetAt(o.Context(), "b", client.NewKey("k", ""), at.Add(offset))
			if o.ok(nil, err); len(past.Notices) != want || want > 0 && past.Notices[0].Kind != "rounded" {
				o.Errorf("GetAt at an offset of %v has the notices %+v", offset, past.Notices)
			}
		}
	})
}

func TestHistoryLeadsToUndoOfWrongTTL(t *testing.T) {
	withOperator(t, func(o operator) {
		policies := []string{"siblings", "lww", "linear", "merge"}
		for _, b := range policies {
			o.step("bucket create " + b + " -n 1 --conflict " + b)
			o.step("set k good -b "+b, "set brief good --ttl 3s -b "+b)
			o.step("set k good --ttl 5s -b " + b)
			o.step("set k renewed --ttl 3s -b " + b)
			time.Sleep(10 * time.Second)
			o.cli.wantLine(o.T, "get k -b "+b, cmdenv.ExitNotFound) // in a linearizable bucket, this commits a tombstone
			o.wantNote(o.paste("starling history k --from 12s -b "+b), "earlier --from")
			history := o.paste("starling history k -b " + b)
			if got := o.follow(history, "get").out; got != "renewed" {
				o.Errorf("%s: the expired value is %q", b, got)
			}
			o.previewAndApply(history, "undo")
			o.wantValues(b, "good")
			if r := o.paste("starling history brief -b " + b); strings.Contains(r.stderr, "starling undo") {
				o.Errorf("%s: history suggests a useless undo: %s", b, r.stderr)
			}
		}
	})
}

func TestUndoOfOnePartitionKey(t *testing.T) {
	withOperator(t, func(o operator) {
		o.step("bucket create maps -n 1 --conflict merge")
		time.Sleep(5 * time.Minute)
		o.step("map set user:42 a 1 -b maps", "map set user:42 b 2 -b maps",
			"set 7 --sort 1 -b tab '"+guardedItem(7, 1)+"'", "set 70 --sort 1 -b tab '"+guardedItem(70, 1)+"'")
		o.step("backup now")
		time.Sleep(time.Minute)
		o.step("delete user:42 --all -b maps", "map set user:420 c 3 -b maps", "map set user:4 d 4 -b maps",
			"delete 7 --sort 1 -b tab", "delete 70 --sort 1 -b tab")
		o.previewAndApply(o.paste("starling undo maps --key user:42 --from 9s --to 0s --apply"), "undo")
		o.wantValues("maps", "1", "2", "3", "4")

		preview := o.follow(o.paste("starling history 7 -b tab --from 40s"), "undo")
		o.find(preview.out, `^(7 +1 +deleted)`)
		o.follow(preview, "undo")
		o.wantValues("tab", guardedItem(7, 1))

		const undo = "undo maps --from 9s --to 1s "
		o.refusesLines("--all", undo+"--all", undo+"--all --prefix p", undo+"--all --key k --sort s")
		o.refusesLines("--base64", undo+"--base64 key", undo+"--key k --base64 sort", undo+"--key ! --base64 key")
		r := client.UndoRequest{Bucket: "maps", From: time.Now().Add(-time.Minute), To: time.Now(), Partition: []byte{}}
		o.refuses("is empty")(o.native.StartUndo(o.Context(), r))
		r.Partition, r.Prefix = []byte("k"), []byte("k")
		o.refuses("prefix")(o.native.StartUndo(o.Context(), r))
		r.Prefix, r.Key = nil, &client.Key{Partition: r.Partition}
		o.refuses("both")(o.native.StartUndo(o.Context(), r))
	})
}

func TestPrintedKeysAndBucketNamesCanBePasted(t *testing.T) {
	withOperator(t, func(o operator) {
		const bucket, quoted = "-my $(b)'s", `'-my $(b)'\''s'`
		_, _, err := o.native.CreateBucket(o.Context(), client.Bucket{Name: bucket, N: 1})
		o.ok(nil, err)
		texts := []string{"-", "-b", "a b", `"it's"`, "$(exit 1);`x`*!", "a\n\t\x1b", "\xff\xfe", "a\x00b", "山田", "=ls"}
		setAll := func(value string) {
			o.step()
			for _, text := range texts {
				o.ok(o.native.Set(o.Context(), bucket, client.NewKey(text, text), []byte(value)))
			}
		}
		setAll("good")
		setAll("bad")
		o.step()
		rows := strings.Split(strings.TrimSpace(o.paste("starling undo --from 3s --to 0s -- "+quoted).out), "\n")[1:]
		for _, row := range rows {
			cells := regexp.MustCompile(`  +`).Split(row, -1)
			key := cells[0]
			if strings.HasPrefix(key, "-") {
				key = "-- " + key
			}
			history := o.paste("starling history -b " + quoted + " --sort " + cells[1] + " " + key)
			at := o.find(history.out, `^(\S+) .* good$`)
			o.wantOutput("starling get -b "+quoted+" --at "+at+" --sort "+cells[1]+" "+key, "good")
			o.previewAndApply(history, "undo")
		}
		for _, text := range texts {
			r, err := o.native.Get(o.Context(), bucket, client.NewKey(text, text))
			if o.ok(nil, err); len(r.Versions) != 1 || string(r.Versions[0].Value) != "good" {
				o.Errorf("%q has %+v after the undo", text, r.Versions)
			}
		}
		o.step()
		o.step("bucket drop -- " + quoted)
		o.previewAndApply(o.try("starling undo --from 3s --to 0s -- "+quoted), "restore")
	})
}

func TestSuggestedCommandsReachTheSameCluster(t *testing.T) {
	withOperator(t, func(o operator) {
		o.step("bucket create b -n 1")
		o.step("set k v -b b")
		addr := " --addr " + o.cli.cluster.Addrs()[0]
		history := o.paste("starling history k -b b" + addr)
		o.wantNote(o.follow(history, "undo"), addr)
		o.wantNote(o.paste("starling restore b --at latest --to copy"+addr), addr)
	})
}

func TestErrorsNameTheFirstTimeThatWorks(t *testing.T) {
	withOperator(t, func(o operator) {
		o.step("set k good")
		early := time.Now().UTC().Format(time.RFC3339)
		r := o.try("starling get k --at " + early)
		o.wantNote(r, "times after the next full backup will work")
		if r.code != cmdenv.ExitNotFound || strings.Contains(r.stderr, "at at") {
			o.Errorf("get --at before the first full backup: %+v", r)
		}
		o.wantNote(o.paste("starling history k"), "gap")
		time.Sleep(5 * time.Minute)
		o.step("set k bad", "bucket create new -n 1")
		o.step()
		for _, command := range []string{"get k --at ", "restore default --to copy --at ", "undo default --to 0s --from "} {
			next := o.find(o.try("starling "+command+early).stderr, `the next restorable time is (\S+Z)`)
			o.paste("starling " + command + next)
			at, err := time.Parse(time.RFC3339, next)
			o.ok(nil, err)
			o.wantNote(o.try("starling "+command+at.Add(-time.Second).Format(time.RFC3339)), next)
		}
		const undo = "starling undo new --to 0s --from "
		o.paste(undo + o.find(o.try(undo+early).stderr, `start at (\S+Z)`))
	})
}
