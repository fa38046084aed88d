package cli

// These tests measure the commands that read the archive. The full report takes several minutes, so select a part:
//
//	go test ./cmd/starling/internal/cli -v -run TestRecoveryFromAgedArchive -args -aged-only 'HTTP.*tail'
//
// To use a younger archive, with full backups at the same fractions of its age, add -aged-hours 3.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"maps"
	"net"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/export"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/agedarchive"
	"github.com/starling-db/starling/test/long"
)

var (
	agedHours = flag.Int("aged-hours", 36, "age of the archive in TestRecoveryFromAgedArchive")
	agedOnly  = flag.String("aged-only", "",
		"regular expression that selects rows of TestRecoveryFromAgedArchive by operation and time")
	agedTimeout = flag.Duration("aged-timeout", config.Default().RequestTimeout,
		"request timeout in TestRecoveryFromAgedArchive; raise it to measure an operation that times out")
)

// TestRecoveryFromAgedArchive runs each operation on an archive of 36 hours, and reports its cost. The
// interactive ones must answer within the default request timeout.
func TestRecoveryFromAgedArchive(t *testing.T) {
	long.Test(t)
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // the archive alone takes most of a gigabyte
	selected := regexp.MustCompile(*agedOnly)
	synctest.Test(t, func(t *testing.T) {
		age, cpuBefore := time.Duration(*agedHours)*time.Hour, processCPUTime(t)
		// The log ends just before a pack is due.
		c := agedarchive.Build(t, agedarchive.Options{Age: age + 590*time.Second, FullBackupInterval: age * 2 / 3})
		long.Notef("built %d objects in %.0f CPU-seconds", len(c.Store.Names()), (processCPUTime(t) - cpuBefore).Seconds())
		points := []recoveryPoint{
			{"typical", c.FullBackups[0].Add(age / 6)},
			{"before a full backup", c.FullBackups[0].Add(-time.Minute)},
			{"unpacked tail", c.Workload.End.Add(-time.Minute)},
		}
		for _, op := range recoveryOperations {
			for _, point := range points {
				name := op.name + ", " + point.name
				if selected.MatchString(name) && (!op.endsNow || point == points[len(points)-1]) {
					cold, warm := op.measure(t, c, point.at, min(time.Hour, age/4), firstArchiveCheckEnd)
					long.Notef("%-48s started: %v | again: %v", name, cold, warm)
					if took := max(cold.elapsed, warm.elapsed); op.isInteractive && took > config.Default().RequestTimeout {
						t.Errorf("%s took %v, longer than the default request timeout", name, took)
					}
				}
			}
		}
	})
}

// TestRecoveryRequestsDoNotGrowWithAge compares two archives that differ only before their last full backup.
// Small pages make 100 minutes of log take as long to list as several days.
func TestRecoveryRequestsDoNotGrowWithAge(t *testing.T) {
	long.Test(t)
	const (
		fullBackupInterval = 10 * time.Minute
		uptime             = 25 * time.Second // outlasts the background listing that follows a start
	)
	requestsAfter := func(logBeforeLastBackup time.Duration) map[string]agedarchive.Requests {
		requests := map[string]agedarchive.Requests{}
		synctest.Test(t, func(t *testing.T) {
			c := agedarchive.Build(t, agedarchive.Options{
				Age: logBeforeLastBackup + 90*time.Second, FullBackupInterval: fullBackupInterval, PageSize: 20,
			})
			for _, op := range recoveryOperations {
				cold, warm := op.measure(t, c, c.Workload.End.Add(-10*time.Second), time.Minute, uptime)
				requests[op.name+" after a start"], requests[op.name+" again"] = cold.Requests, warm.Requests
			}
		})
		return requests
	}
	young, old := requestsAfter(fullBackupInterval), requestsAfter(10*fullBackupInterval)
	for _, name := range slices.Sorted(maps.Keys(young)) {
		t.Logf("%s: %+v in the young archive, %+v in the old one", name, young[name], old[name])
		if got, limit := old[name].Total(), 2*young[name].Total(); got > limit {
			t.Errorf("%s sent %d requests to the old archive, want at most %d", name, got, limit)
		}
	}
}

type recoveryPoint struct {
	name string
	at   time.Time
}

// recoveryOperation is an operation that reads the archive.
type recoveryOperation struct {
	name string
	// run performs the operation. The function that it returns checks the answer, and is not measured.
	run func(recovery) (check func() error, err error)
	// endsNow is set if the operation always reads up to the end of the archive.
	endsNow bool
	// isInteractive is set if a caller waits for the answer in one request.
	isInteractive bool
}

var recoveryOperations = []recoveryOperation{
	{name: "get --at", run: recovery.getAt, isInteractive: true},
	{name: "HTTP ?at=", run: recovery.getAtOverHTTP, isInteractive: true},
	{name: "history", run: recovery.history, isInteractive: true},
	{name: "RestoreTableToPointInTime", run: recovery.restoreTable, isInteractive: true},
	{name: "restore preview", run: recovery.previewRestore},
	{name: "restore --apply", run: recovery.restore},
	{name: "undo", run: recovery.undo},
	{name: "export --at", run: recovery.export},
	{name: "drill restore", run: recovery.drill, endsNow: true},
	{name: "feed catch-up", run: recovery.catchUp, endsNow: true},
}

// recoveryCost is the cost of one operation. elapsed is fake time, which includes no computation.
type recoveryCost struct {
	agedarchive.Requests
	elapsed, cpu time.Duration
}

func (c recoveryCost) String() string {
	return fmt.Sprintf("%4d LIST %6d GET %6.1f MB %7.1f s %5.1f CPU-s",
		c.Lists, c.Gets, float64(c.Bytes)/1e6, c.elapsed.Seconds(), c.cpu.Seconds())
}

// firstArchiveCheckEnd is a time after a cluster's start by which one member has checked the whole archive for
// its metrics. That check begins after a minute, and an operation that overlaps it is charged for its requests.
const firstArchiveCheckEnd = 90 * time.Second

// measure runs the operation on nodes that have just started. Once they have at least the given uptime, it
// runs the operation again for a slightly earlier time.
func (op recoveryOperation) measure(
	t *testing.T, c *agedarchive.Cluster, at time.Time, period, uptime time.Duration,
) (cold, warm recoveryCost) {
	timeout := config.Default().RequestTimeout
	if op.isInteractive {
		timeout = *agedTimeout
	}
	c.Reset(timeout)
	started := time.Now()
	r := recovery{Cluster: c, t: t, at: at, period: period, target: "first"}
	r.client = c.Client(client.DialWith(r.dialFirstNode))
	defer r.client.Close()
	cold = op.measureOnce(r)
	time.Sleep(time.Until(started.Add(uptime)))
	r.at, r.target = at.Add(-7*time.Second), "second"
	return cold, op.measureOnce(r)
}

func (op recoveryOperation) measureOnce(r recovery) recoveryCost {
	r.Store.TakeRequests()
	start, cpuBefore := time.Now(), processCPUTime(r.t)
	check, err := op.run(r)
	cost := recoveryCost{r.Store.TakeRequests(), time.Since(start), processCPUTime(r.t) - cpuBefore}
	if err == nil {
		err = check()
	}
	if err != nil {
		r.t.Errorf("%s at %v: %v", op.name, r.at.UTC(), err)
	}
	return cost
}

func processCPUTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// recovery holds the arguments of a recoveryOperation.
type recovery struct {
	*agedarchive.Cluster
	t      *testing.T
	client *client.Client
	at     time.Time
	period time.Duration // how much before at a history, an undo or a feed begins
	target string        // the name of a restored bucket
}

// dialFirstNode refuses the other nodes, so that a repeated operation meets the same caches.
func (r recovery) dialFirstNode(ctx context.Context, addr string) (net.Conn, error) {
	if addr != r.ClientAddr(0) {
		return nil, syscall.ECONNREFUSED
	}
	return r.Dial(ctx, addr)
}

// command runs a command line, and returns its stdout.
func (r recovery) command(args ...string) (string, error) {
	var out, errs bytes.Buffer
	code := run(r.t.Context(), args, cmdenv.Streams{
		In: strings.NewReader(""), Out: &out, Err: &errs, IsTerminal: func(io.Writer) bool { return false },
		Environ: []string{"HOME=/nowhere", "STARLING_ADDR=" + r.ClientAddr(0)}, Dial: r.dialFirstNode,
	})
	if code != cmdenv.ExitOK {
		return "", fmt.Errorf("exit %d: %s%s", code, &out, &errs)
	}
	return out.String(), nil
}

func (r recovery) atText() string { return r.at.UTC().Format(time.RFC3339) }

// lastPut returns the last put before r.at, which no other second has.
func (r recovery) lastPut() (last agedarchive.Write) {
	for w := range r.Workload.Writes(r.at.Add(-time.Second), r.at) {
		if !w.IsDelete {
			last = w
		}
	}
	return last
}

func (r recovery) getAt() (func() error, error) {
	w := r.lastPut()
	got, err := r.command("get", w.Key, "-b", agedarchive.Carts, "--at", r.atText())
	return func() error { return compareAnswer(got, w.Value(agedarchive.Carts)) }, err
}

func (r recovery) getAtOverHTTP() (func() error, error) {
	w := r.lastPut()
	got, err := r.GetHTTP("/v1/buckets/" + agedarchive.Sessions + "/items/" + w.Key + "?at=" + r.atText())
	return func() error { return compareAnswer(got, w.Value(agedarchive.Sessions)) }, err
}

func (r recovery) history() (func() error, error) {
	const bucket = agedarchive.Carts
	key, from := r.lastPut().Key, r.at.Add(-r.period)
	var got []string
	for event, err := range r.client.History(r.t.Context(), bucket, client.NewKey(key, ""), client.HistoryOptions{From: from, To: r.at}) {
		switch {
		case err != nil:
			return nil, err
		case event.Notice != nil:
			return nil, fmt.Errorf("unexpected notice: %+v", event.Notice)
		case event.Entry != nil:
			got = append(got, joinValues(event.Entry.Versions))
		}
	}
	return func() error {
		want := []string{r.Workload.ValuesAt(bucket, from)[key]}
		for w := range r.Workload.Writes(from, r.at) {
			if w.Key == key {
				want = append(want, w.Value(bucket))
			}
		}
		return compareAnswer(strings.Join(got, "\n"), strings.Join(want, "\n"))
	}, nil
}

// restoreTable measures the request, which returns once the restore has begun.
func (r recovery) restoreTable() (func() error, error) {
	_, err := r.CallDynamoDB("RestoreTableToPointInTime", fmt.Sprintf(
		`{"SourceTableName":%q,"TargetTableName":%q,"RestoreDateTime":%d}`, agedarchive.Orders, r.target, r.at.Unix()))
	return func() error {
		r.EventuallyWithin(6*time.Hour, "the table is restored", func() bool {
			time.Sleep(time.Second)
			description, err := r.CallDynamoDB("DescribeTable", fmt.Sprintf(`{"TableName":%q}`, r.target))
			return err == nil && strings.Contains(description, `"TableStatus":"ACTIVE"`)
		})
		return r.checkRestored(agedarchive.Orders)
	}, err
}

func (r recovery) previewRestore() (func() error, error) {
	got, err := r.command("restore", agedarchive.Carts, "--at", r.atText(), "--to", r.target)
	return func() error {
		if !strings.Contains(got, r.atText()) {
			return fmt.Errorf("the preview does not name the time: %s", got)
		}
		return nil
	}, err
}

func (r recovery) restore() (func() error, error) {
	_, err := r.command("restore", agedarchive.Carts, "--at", r.atText(), "--to", r.target, "--apply")
	return func() error { return r.checkRestored(agedarchive.Carts) }, err
}

func (r recovery) checkRestored(source string) error {
	got, err := valuesOfPages(r.client.Scan(r.t.Context(), r.target, client.ScanOptions{}))
	return cmp.Or(err, compareValues(got, r.Workload.ValuesAt(source, r.at)))
}

// undo lists the changes of one minute.
func (r recovery) undo() (func() error, error) {
	const bucket = agedarchive.Profiles
	ctx, from := r.t.Context(), r.at.Add(-time.Minute)
	task, err := r.client.StartUndo(ctx, client.UndoRequest{Bucket: bucket, From: from, To: r.at},
		client.Timeout(24*time.Hour)) // as in the CLI
	if err == nil {
		task, err = r.client.WaitTask(ctx, task.ID, nil)
	}
	if err == nil && task.Error != "" {
		err = errors.New(task.Error)
	}
	return func() error {
		got, want, before := map[string]string{}, map[string]string{}, r.Workload.ValuesAt(bucket, from)
		for item, err := range r.client.UndoItems(ctx, task.ID) {
			if err != nil {
				return err
			}
			got[string(item.Key.Partition)] = item.Change
		}
		for w := range r.Workload.Writes(from, r.at) { // a minute has no key twice
			switch existed := before[w.Key] != ""; {
			case existed && w.IsDelete:
				want[w.Key] = "deleted"
			case existed:
				want[w.Key] = "updated"
			case !w.IsDelete:
				want[w.Key] = "created"
			}
		}
		return compareValues(got, want)
	}, err
}

// export does what the command does, which could only open a directory or a real socket.
func (r recovery) export() (func() error, error) {
	reader := restore.NewReader(r.Store.Open(), r.Key, slog.New(slog.DiscardHandler))
	source, err := export.Open(r.t.Context(), reader, client.RestoreRequest{Bucket: agedarchive.Accounts, At: r.at})
	if err != nil {
		return nil, err
	}
	got, err := valuesOfPages(source.Scan(r.t.Context(), export.ScanOptions{FS: vfs.NewMem()}))
	return func() error { return compareValues(got, r.Workload.ValuesAt(agedarchive.Accounts, r.at)) }, err
}

func (r recovery) drill() (func() error, error) {
	out, err := r.command("drill", "restore", agedarchive.Carts, "-o", "json")
	return func() error {
		got := parseDrillReport(r.t, runResult{out: out}).Restore.Compared
		if want := len(r.Workload.ValuesAt(agedarchive.Carts, r.Workload.End)); int(got) < want {
			return fmt.Errorf("the drill compared %d items, want all %d", got, want)
		}
		return nil
	}, err
}

// catchUp follows a feed to the end of the workload, none of which is in the nodes' spools.
func (r recovery) catchUp() (func() error, error) {
	const bucket = agedarchive.Carts
	from, got := r.at.Add(-r.period), map[string]string{}
	for changes, err := range r.client.Watch(r.t.Context(), bucket, client.WatchOptions{From: from}) {
		if err != nil {
			return nil, err
		}
		for _, e := range changes.Events {
			got[fmt.Sprint(string(e.Key.Partition), " at ", e.Last().HLC.Millis())] = joinValues(e.Versions)
		}
		if !changes.Until.Before(r.Workload.End) {
			break
		}
	}
	return func() error {
		want := map[string]string{}
		for w := range r.Workload.Writes(from, r.Workload.End) {
			want[fmt.Sprint(w.Key, " at ", w.Time.UnixMilli())] = w.Value(bucket)
		}
		return compareValues(got, want)
	}, nil
}

// joinValues omits tombstones. In the archive, a purged one remains as a sibling of the item's next value.
func joinValues(versions []client.Version) string {
	var values []string
	for _, v := range versions {
		if !v.Tombstone {
			values = append(values, string(v.Value))
		}
	}
	return strings.Join(values, " and ")
}

func valuesOfPages(pages iter.Seq2[client.Page, error]) (map[string]string, error) {
	values := map[string]string{}
	for item, err := range client.Items(pages) {
		if err != nil {
			return nil, err
		}
		values[string(item.Key.Partition)] = joinValues(item.Versions)
	}
	return values, nil
}

func compareAnswer(got, want string) error {
	if got != want {
		return fmt.Errorf("got %s, want %s", got, want)
	}
	return nil
}

func compareValues(got, want map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(want)) {
		if value, ok := got[key]; !ok || value != want[key] {
			return fmt.Errorf("%s: got %q (present: %t), want %q", key, value, ok, want[key])
		}
	}
	if len(got) != len(want) {
		return fmt.Errorf("got %d entries, want %d", len(got), len(want))
	}
	return nil
}
