package setupcmd

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/clustercmd"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/diagcmd"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/protocol/leaseitem"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/internal/tools/humanize"
)

const pollInterval = time.Second

// finisher runs setup --finish. Each step first looks at the cluster, so the command can be repeated.
type finisher struct {
	directory
	plan plan
	// patience limits each wait.
	patience time.Duration
	started  time.Time

	roster roster
	c      *client.Client
}

func (d directory) finish(ctx context.Context, patience time.Duration) (err error) {
	f := &finisher{directory: d, patience: patience, started: time.Now()}
	if f.plan, err = d.loadPlan(); err != nil {
		return err
	} else if f.plan.Version == 0 {
		return cmdenv.Usagef("%s does not exist; first run %s", d.path(adminDir, planFile), d.command("--nodes ... --archive ..."))
	}
	// The shell's variables may point at another cluster.
	d.env.Addr, d.env.CertDir, d.env.SkipTokenAuth = strings.Join(f.plan.addrs(clientPort), ","), d.path(adminDir), true
	if _, err := client.LoadTLS(d.env.CertDir); err != nil {
		return fmt.Errorf("%w; to get a new certificate, run %s", err, d.command("--renew"))
	}
	if err := f.awaitMachines(ctx); err != nil {
		return err
	}
	var addrs []string
	for _, m := range f.roster.members {
		addrs = append(addrs, m.addr(clientPort))
	}
	if f.c, err = d.env.ConnectFrom(ctx, "", addrs...); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.c.Close()) }()
	for _, step := range []func(context.Context) error{
		f.checkNoNodeIsUnknown, f.checkFilesAreInUse, f.joinNodes, f.enableBackups, f.createLeaseBucket, f.awaitRestorable,
		f.awaitNewArchive, f.recordProof, f.enableSelfHealing, f.report,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// await polls until check has nothing to wait for. It prints each reason once, and tolerates transient errors.
func (f *finisher) await(ctx context.Context, check func() (waits []string, err error)) error {
	deadline, printed := time.Now().Add(f.patience), map[string]bool{}
	for {
		waits, err := check()
		if clustercmd.IsTransient(err) {
			waits = []string{"the cluster: " + connectionProblem(err)}
		} else if err != nil || len(waits) == 0 {
			return err
		}
		if !time.Now().Before(deadline) {
			return cmdenv.WithExitCode(fmt.Errorf("after %v, setup is still waiting for %s\nRun it again to continue. "+
				"If a machine is gone for good, first run %s", f.patience, strings.Join(waits, "\nand for "), f.command("--forget NAME")),
				cmdenv.ExitCheckFailed)
		}
		for _, wait := range waits {
			// A reason may include a time or a count, which is no news.
			if kind := strings.Map(withoutDigits, wait[strings.Index(wait, ":")+1:]) + strings.Split(wait, ":")[0]; !printed[kind] {
				printed[kind] = true
				f.env.Notef("Waiting for %s.", wait)
			}
		}
		if !workers.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

func withoutDigits(r rune) rune {
	if '0' <= r && r <= '9' {
		return -1
	}
	return r
}

func (f *finisher) awaitMachines(ctx context.Context) error {
	return f.await(ctx, func() (_ []string, err error) {
		f.roster, err = takeRoster(f.probeAll(ctx))
		return f.roster.waits, err
	})
}

// checkNoNodeIsUnknown keeps an old copy of the admin directory from proving a change that has missed a node.
func (f *finisher) checkNoNodeIsUnknown(context.Context) error {
	var unknown, flags []string
	for _, n := range f.roster.unknown {
		// The operator forgets a dead machine before it is removed. Only a rotation must not leave it behind.
		if n.Liveness != client.Alive && (!n.Member || len(f.plan.Rotations) == 0) {
			continue
		}
		host, _, _ := net.SplitHostPort(n.ClientAddr)
		m, flag := machine{Name: n.Name, Host: host}, "--spares "
		if f.plan.Machines[0].Zone != "" {
			m.Zone = n.Zone
		}
		if n.Member {
			flag = "--nodes "
		}
		unknown, flags = append(unknown, n.Name), append(flags, flag+shellquote.Word(m.String()))
	}
	if len(unknown) == 0 {
		return nil
	}
	return cmdenv.WithExitCode(fmt.Errorf("the cluster has nodes that %s lacks: %s. Use the latest copy of that directory. "+
		"If there is none, run %s. If a machine is gone, stop its node and remove it from the cluster", f.path(adminDir),
		strings.Join(humanize.PrintableNames(unknown), ", "), f.command(strings.Join(flags, " "))), cmdenv.ExitPrecondition)
}

func (f *finisher) joinNodes(ctx context.Context) error {
	if joining := names(f.roster.joining); len(joining) > 0 {
		if err := clustercmd.Join(ctx, f.env, f.c, joining, f.patience); err != nil {
			return err
		}
		if err := f.awaitMachines(ctx); err != nil {
			return err
		}
	}
	f.env.Notef("The cluster %s is running on %s.", f.plan.Cluster, strings.Join(names(f.roster.members), ", "))
	return nil
}

func (f *finisher) enableBackups(ctx context.Context) error {
	if !f.plan.Archive.isOn() {
		return nil
	}
	if a, err := f.c.DescribeArchive(ctx); err != nil || a.On {
		return err
	}
	archived, hasOwn, err := f.findPredecessors(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("failed to look for earlier backups in the archive: %w; if it has none that you need, "+
			"run starling backup enable, and then this command again", err)
	case hasOwn:
		f.env.Notef("Backups have been disabled, and stay so. To enable them, run starling backup enable.")
		return nil
	case len(archived) > 0:
		return f.stopForRestore(archived)
	}
	if err := f.await(ctx, func() ([]string, error) { return nil, f.c.SetArchiving(ctx, true) }); err != nil {
		return fmt.Errorf("failed to enable backups: %w", err)
	}
	f.env.Notef("Enabled backups.")
	return nil
}

// findPredecessors opens the archive and calls history.FindPredecessors.
func (f *finisher) findPredecessors(ctx context.Context) (clusters []string, hasOwn bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(f.env.Timeout, archiveTimeout))
	defer cancel()
	s, err := store.Open(f.plan.Archive.Location, f.storeOptions(f.plan.Archive))
	if err != nil {
		return nil, false, err
	}
	return history.FindPredecessors(ctx, s, hex.EncodeToString(f.roster.clusterID))
}

// stopForRestore ends the command before it creates a bucket, which a restore would find in its way.
func (f *finisher) stopForRestore(archived []string) error {
	restore := "starling restore --all --enable-backups --apply"
	if len(archived) > 1 {
		restore += " --cluster ID"
	}
	f.printStep("To restore the buckets and users from the archive, and then finish, run:",
		". "+f.word(adminDir, shellFile), restore, f.command("--finish"))
	if len(archived) > 1 {
		f.printStep("The archive has the clusters " + strings.Join(archived, ", ") + ". starling backup list shows when each was last backed up.")
	}
	f.printStep("To start empty instead, run starling backup enable in place of the restore.")
	return cmdenv.WithExitCode(errors.New("this cluster is new, but the archive has the backups of another one"), cmdenv.ExitPrecondition)
}

func (f *finisher) createLeaseBucket(ctx context.Context) error {
	err := f.await(ctx, func() ([]string, error) {
		bucket := client.Bucket{Name: leaseitem.DefaultBucket, Conflict: client.ConflictLinearizable}
		_, _, err := f.c.CreateBucket(ctx, bucket)
		return nil, err
	})
	if errors.Is(err, client.ErrBucketExists) { // with settings that the operator has chosen
		return nil
	}
	return err
}

func (f *finisher) awaitRestorable(ctx context.Context) error {
	return f.await(ctx, func() ([]string, error) {
		a, err := f.c.CheckArchive(ctx)
		if err != nil || !a.On {
			return nil, err
		}
		if reason := doctor.ArchiveUncheckedReason(a.Check); reason != "" {
			return []string{"a check of the archive: " + humanize.Printable([]byte(reason))}, nil
		}
		if doctor.AwaitsFirstFullBackup(a) {
			return []string{strings.TrimSuffix("the first full backup: "+humanize.Printable([]byte(doctor.FullBackupObstacle(a))), ": ")}, nil
		}
		return nil, nil // doctor reports any other problem
	})
}

func (f *finisher) enableSelfHealing(ctx context.Context) error {
	h, err := f.c.DescribeSelfHealing(ctx)
	if err != nil || h.On {
		return err
	}
	// The kind of disks is chosen when self-healing is first turned on, and kept when it is turned off.
	if h.Disks != client.DisksUnspecified {
		f.env.Notef("Self-healing has been turned off, and stays so. To turn it on, run starling cluster self-healing on.")
		return nil
	}
	var forecast *client.HealingForecast
	err = f.await(ctx, func() (_ []string, err error) {
		if forecast, err = f.c.ForecastSelfHealing(ctx); err != nil {
			return nil, err
		}
		return forecastWaits(forecast), nil
	})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(forecast.Outcomes, func(o client.HealingOutcome) bool { return o.State != client.SelfHealingActive }) {
		f.explainObstacles(h, forecast)
		return nil
	}
	err = f.await(ctx, func() (_ []string, err error) {
		h, err = f.c.SetSelfHealing(ctx, client.SelfHealingChange{On: true})
		return nil, err
	})
	if err == nil {
		f.env.Notef("Turned on self-healing, which replaces or removes a member that has been dead for %v.", h.Delay)
	}
	return err
}

func forecastWaits(f *client.HealingForecast) []string {
	for _, o := range f.Outcomes {
		if o.State == client.SelfHealingWaiting {
			return []string{"a forecast of self-healing: " + humanize.Printable([]byte(o.Detail))}
		}
	}
	return nil
}

func (f *finisher) explainObstacles(h *client.SelfHealing, forecast *client.HealingForecast) {
	f.env.Notef("Self-healing stays off, because it could not act for every member.")
	if len(h.BlockingBuckets) > 0 {
		f.env.Notef("  One replica meets the default R or W of %s.", strings.Join(humanize.PrintableNames(h.BlockingBuckets), ", "))
	}
	var zones []string
	for _, o := range humanize.HealingObstacles(h, forecast) {
		f.env.Notef("  %s.", o.Text)
		for _, m := range f.roster.members {
			if (o.Reason == "placement" || o.Reason == "outage") && slices.Contains(o.Members, m.Name) && !slices.Contains(zones, m.Zone) {
				zones = append(zones, m.Zone)
				f.env.Notef("  Zone %s needs a spare: %s", m.zone(), f.spareCommand(m))
			}
		}
	}
}

// report runs doctor, and ends with the operator's next steps.
func (f *finisher) report(ctx context.Context) error {
	findings, err := doctor.RunChecks(ctx, f.c)
	if err != nil {
		return err
	}
	f.env.Notef("")
	if err := diagcmd.ReportFindings(f.env, findings); err != nil {
		return err
	}
	for _, m := range f.roster.removed {
		note := m.Name + " has been removed from the cluster."
		if m == f.plan.timerMachine() && f.plan.Archive.isOn() {
			note = "Warning: " + m.Name + " has been removed from the cluster, so its timers no longer prune and verify the archive."
		}
		f.printStep(note+" To update the files, run:", f.command("--forget "+m.Name))
	}
	isHealingImpaired := slices.ContainsFunc(findings, func(c doctor.Finding) bool { return c.Check == "healing" && c.State != doctor.StateOK })
	for _, m := range f.roster.members {
		if m.Spare && isHealingImpaired {
			f.printStep("The spare "+m.Name+" has become a member. To add another spare, run:", f.spareCommand(m))
		}
	}
	if len(f.plan.Rotations) > 0 {
		f.reportRotations()
		return nil
	}
	first := f.roster.members[0]
	f.printStep("The console is at https://" + first.addr(httpPort) + ", and the HTTP and DynamoDB APIs at https://" + first.addr(apiPort) + ".")
	f.printStep("To give an application a user, with its certificate in the directory app, run:",
		". "+f.word(adminDir, shellFile),
		"starling cert client app --dir "+f.word(adminDir),
		"starling user grant app read write delete --bucket default",
		"starling user grant app read write delete --bucket "+leaseitem.DefaultBucket)
	tasks := []string{"Store a copy of " + f.word(adminDir) + " away from the machines and the archive. It has the only copy of the CA's key."}
	if f.plan.Archive.isOn() {
		tasks = append(tasks, "Schedule a weekly restore drill where that directory is: starling drill restore BUCKET")
	}
	f.printStep("Only you can do the rest:", tasks...)
	return nil
}
