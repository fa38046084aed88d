package itemcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/cmd/starling/internal/cli/tablekey"
	"github.com/starling-db/starling/internal/tools/humanize"
)

type getFlags struct {
	requestFlags
	outputFile   string
	siblingsMode string
	at           string
	maxStaleness time.Duration
	writtenAt    string
}

func getCommand(env *cmdenv.Env) *cobra.Command {
	f := getFlags{requestFlags: requestFlags{env: env}}
	cmd := &cobra.Command{
		Use:   "get KEY...",
		Short: "Read one or more items",
		Long: `Read one or more items. On a terminal, a value that contains unprintable characters is quoted. A
pipe or file receives the exact bytes of the value. Multiple items are printed as a table.

Concurrent writes can leave an item with several values, called siblings. On a terminal, get shows
all siblings and a command that resolves them. When writing to a pipe or file, get writes no value
and exits with code 10, unless --siblings is latest or all.

--at reads one item from the backup archive; starling history lists its times (AT) and permissions.

The exit code is 5 if an item does not exist, was deleted or has expired, or if the archive does not
cover --at. If too few owners answer, it is 6, or 0 with a warning if a stale value was found.`,
		Example: `  starling get greeting
  starling get note:42 -r all --explain
  starling get note:42 --at 2026-05-04T12:03:06Z
  starling get photo > photo.jpg`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.validate(args); err != nil {
				return err
			}
			keys, err := f.keys(args)
			if err != nil {
				return err
			}
			bound, err := f.boundOptions(cmd, len(keys))
			if err != nil {
				return err
			}
			if cmdflag.Changed(cmd, "at") {
				return f.getAt(cmd, keys)
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				stored, err := tablekey.ToStored(ctx, c, f.bucket, keys)
				if err != nil {
					return err
				}
				if len(keys) > 1 {
					f.warnIfBucketName(cmd, c, keys...)
					return showResults(env, &f, keys, c.BatchGet(ctx, f.bucket, stored, opts...))
				}
				result, err := c.Get(ctx, f.bucket, stored[0], append(opts, bound...)...)
				if err != nil {
					return err
				}
				err = showResult(env, &f, keys[0], result)
				if !errors.Is(err, client.ErrNotFound) {
					return err
				}
				if hint := sortKeyAdvice(ctx, env, c, f.bucket, keys[0]); hint != "" {
					err = fmt.Errorf("%w\n%s", err, hint)
				}
				return err
			})
		},
	}
	cmd.Flags().StringVar(&f.outputFile, "file", "", "write the exact bytes of the value to this file")
	cmd.Flags().StringVar(&f.siblingsMode, "siblings", "",
		"how to handle siblings: error, latest or all (default: 'error' if the value is written to a pipe or file, "+
			"otherwise 'all')")
	cmd.Flags().StringVar(&f.at, "at", "",
		"read the item as of this time: 2026-05-04T12:03:06Z, or 15m for 15 minutes ago")
	cmd.Flags().DurationVar(&f.maxStaleness, "max-staleness", 0,
		"reflect every write that is older than this, such as 5s")
	cmd.Flags().StringVar(&f.writtenAt, "written-at", "",
		"limit --max-staleness to writes at this level, to tolerate a dead owner")
	f.addItemFlags(cmd)
	f.base64.Register(cmd)
	f.AddReadFlags(cmd)
	f.addExplainFlag(cmd)
	f.addSessionFlag(cmd)
	return cmd
}

// boundOptions returns the options for --max-staleness and --written-at.
func (f *getFlags) boundOptions(cmd *cobra.Command, numKeys int) ([]client.CallOption, error) {
	isBounded, hasLevel := cmdflag.Changed(cmd, "max-staleness"), cmdflag.Changed(cmd, "written-at")
	switch {
	case hasLevel && !isBounded:
		return nil, cmdenv.Usagef("--written-at requires --max-staleness")
	case !isBounded:
		return nil, nil
	case numKeys > 1 || cmdflag.Changed(cmd, "at"):
		return nil, cmdenv.Usagef("--max-staleness requires exactly one KEY, and cannot be combined with --at")
	case !hasLevel:
		return []client.CallOption{client.MaxStaleness(f.maxStaleness)}, nil
	}
	level, err := client.ParseLevel(f.writtenAt)
	if err != nil {
		return nil, cmdenv.Usagef("--written-at: %w", err)
	}
	return []client.CallOption{client.MaxStaleness(f.maxStaleness), client.WrittenAt(level)}, nil
}

func (f *getFlags) validate(keys []string) error {
	if err := cmdflag.ValidateSiblingsMode(f.siblingsMode); err != nil {
		return err
	}
	switch {
	case f.outputFile != "" && f.env.Output != "":
		return cmdenv.Usagef("--file writes the raw value and cannot be combined with -o")
	case f.outputFile != "" && len(keys) > 1:
		return cmdenv.Usagef("--file requires exactly one KEY")
	case f.sessionFile != "" && len(keys) > 1:
		return cmdenv.Usagef("--session requires exactly one KEY")
	case f.explain && len(keys) > 1:
		return cmdenv.Usagef("--explain requires exactly one KEY")
	}
	return nil
}

// wantsExactBytes reports whether the output must be the exact bytes of one value, for use by a
// program.
func (f *getFlags) wantsExactBytes() bool {
	return f.outputFile != "" || f.env.Output == "" && !f.env.HumanReadable && !f.env.IsTerminal(f.env.Out)
}

// selectVersions returns the versions that --siblings selects. tooMany is true if the item has
// siblings and the flags require a single value, in which case the command must fail.
func (f *getFlags) selectVersions(versions []client.Version) (selected []client.Version, tooMany bool) {
	if f.siblingsMode == "" && f.wantsExactBytes() {
		return cmdflag.SelectVersions(versions, cmdflag.SiblingsModeError)
	}
	return cmdflag.SelectVersions(versions, f.siblingsMode)
}

func showResult(env *cmdenv.Env, f *getFlags, key client.Key, r *client.Result) error {
	env.CommandResponse = r
	f.warnIfStale(key, r.Stale)
	versions, tooMany := f.selectVersions(r.Versions)
	err := f.resultError(key, r, tooMany)
	if env.Output == cmdenv.JSON {
		if writeErr := env.WriteJSON(f.jsonItem(key, r, versions)); writeErr != nil {
			return writeErr
		}
		if err != nil {
			return &cmdenv.SilentError{Code: cmdenv.ExitCode(err)}
		}
		printItemNotes(env, f, key, r, versions)
		return nil
	}
	stderr := bufio.NewWriter(env.Err) // for diagnostics, so that stdout holds only the value
	if tooMany {
		showSiblings(stderr, versions)
	}
	if err == nil {
		err = showVersions(env, f, versions)
	}
	switch {
	case env.Output == cmdenv.Raw, f.wantsExactBytes():
		showExplain(stderr, r.Explain)
	default:
		showExplain(env.Stdout, r.Explain)
	}
	if err = errors.Join(stderr.Flush(), err); err == nil {
		printItemNotes(env, f, key, r, versions)
	}
	return err
}

// warnIfStale warns on stderr, in every output format, if the result of a get is stale.
func (f *requestFlags) warnIfStale(key client.Key, isStale bool) {
	if isStale {
		f.env.Notef("Warning: the result for %s is stale: too few of its owners answered, so it may lack "+
			"acknowledged writes.", key)
	}
}

// showScalar prints a number or a truth value that a get has returned. In JSON, it is the field with the given name.
func (f *requestFlags) showScalar(key client.Key, name string, value any, isStale bool) error {
	f.warnIfStale(key, isStale)
	if f.env.Output != cmdenv.JSON {
		_, err := fmt.Fprintln(f.env.Stdout, value)
		return err
	}
	fields := map[string]any{name: value}
	if isStale {
		fields["stale"] = true
	}
	return f.env.WriteJSON(fields)
}

func showVersions(env *cmdenv.Env, f *getFlags, versions []client.Version) error {
	switch {
	case f.wantsExactBytes():
		return f.writeValue(versions)
	case env.Output == cmdenv.Raw:
		_, err := env.Stdout.Write(render.ValueLines(versions))
		return err
	case render.CountValues(versions) > 1:
		showSiblings(env.Stdout, versions)
	default:
		fmt.Fprintln(env.Stdout, humanize.Printable(render.LatestLiveVersion(versions)[0].Value))
	}
	return nil
}

// printItemNotes prints a note to stderr if the item has siblings or an expiration time.
func printItemNotes(env *cmdenv.Env, f *getFlags, key client.Key, r *client.Result, versions []client.Version) {
	if n := render.CountValues(r.Versions); n > 1 && f.siblingsMode == "" {
		env.Notef("Concurrent writes left %d siblings. To replace them with one value, run:\n  %s",
			n, f.resolveSiblingsCommand(key, r.Context))
	} else if at := render.LatestLiveVersion(versions)[0].Expires; !at.IsZero() && env.Output != cmdenv.JSON &&
		env.Output != cmdenv.Raw {
		env.Notef("The value expires at %s.", humanize.Time(at))
	}
}

// resultError returns an error if the item was not found or has siblings that the flags do not
// allow.
func (f *getFlags) resultError(key client.Key, r *client.Result, tooMany bool) error {
	switch {
	case !r.Found():
		return fmt.Errorf("get %s in bucket %s: %w", key, f.printableBucket(), client.ErrNotFound)
	case tooMany:
		return fmt.Errorf("get %s in bucket %s: %w; use --siblings latest or --siblings all to read the item. "+
			"To replace the siblings with one value, run:\n  %s",
			key, f.printableBucket(), client.ErrSiblings, f.resolveSiblingsCommand(key, r.Context))
	}
	return nil
}

func (f *getFlags) jsonItem(key client.Key, r *client.Result, versions []client.Version) render.Item {
	item := render.NewItem(f.bucket, key, versions, r.Context, true)
	found := r.Found()
	item.Found, item.NumReplies, item.NumFallbacks = &found, &r.Answered, &r.Fallbacks
	item.Stale = r.Stale
	item.Explain = render.JSONValue(r.Explain)
	return item
}

// writeValue writes the exact bytes of the value to --file or stdout. If the item has siblings, it
// writes each value on its own line.
func (f *getFlags) writeValue(versions []client.Version) error {
	value := render.LatestLiveVersion(versions)[0].Value
	if render.CountValues(versions) > 1 {
		value = render.ValueLines(versions)
	}
	if f.outputFile != "" {
		if err := cmdenv.WriteFile(f.outputFile, value, 0o600); err != nil {
			return fmt.Errorf("--file: %w", err)
		}
		return nil
	}
	_, err := f.env.Stdout.Write(value)
	return err
}

// showResults prints several items in the output format, followed by the errors of any that failed.
func showResults(env *cmdenv.Env, f *getFlags, keys []client.Key, outcomes []client.GetOutcome) error {
	l := pagePrinter{env: env, bucket: f.bucket, showPartitionKeys: true, showValues: true}
	l.initTable()
	var errs []error
	for i, o := range outcomes {
		if o.Err != nil {
			errs = append(errs, o.Err)
			continue
		}
		f.warnIfStale(keys[i], o.Result.Stale)
		versions, tooMany := f.selectVersions(o.Result.Versions)
		if itemErr := f.resultError(keys[i], o.Result, tooMany); itemErr != nil {
			if env.Output != cmdenv.JSON {
				errs = append(errs, itemErr)
				continue
			}
			// The item's JSON output already shows the problem, so set only the exit code.
			errs = append(errs, &cmdenv.SilentError{Code: cmdenv.ExitCode(itemErr)})
		}
		if env.Output == cmdenv.JSON {
			if err := env.WriteJSON(f.jsonItem(keys[i], o.Result, versions)); err != nil {
				return err
			}
		} else if err := l.printItem(&client.Item{
			Key: keys[i], Versions: versions, Context: o.Result.Context,
		}); err != nil {
			return err
		}
	}
	l.flush()
	if len(errs) == 0 {
		return nil
	}
	_ = env.Stdout.Flush() // Stdout keeps the error, and the flush at exit reports it
	for _, itemErr := range errs[:len(errs)-1] {
		env.ReportError(itemErr)
	}
	return errs[len(errs)-1]
}

// showSiblings prints siblings as a table, with an EXPIRES column if any of them has a TTL.
func showSiblings(w *bufio.Writer, siblings []client.Version) {
	header := []string{"#", "WRITTEN", "EXPIRES", "VALUE"}
	withExpiry := slices.ContainsFunc(siblings, func(v client.Version) bool { return !v.Expires.IsZero() })
	if !withExpiry {
		header = slices.Delete(header, 2, 3)
	}
	t := render.NewTable(header...)
	for i, v := range siblings {
		cells := []any{i + 1, humanize.Time(v.Time()), valueCell(v)}
		if withExpiry {
			cells = slices.Insert(cells, 2, any(cmp.Or(render.FormatExpiry(v.Expires), "never")))
		}
		t.Add(cells...)
	}
	t.Write(w, nil)
}

func valueCell(v client.Version) string {
	if v.Tombstone {
		return "(deleted)"
	}
	return humanize.Printable(v.Value)
}
