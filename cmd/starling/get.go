package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

type getFlags struct {
	callFlags
	file     string
	siblings string
}

func (a *app) getCommand() *cobra.Command {
	f := getFlags{callFlags: callFlags{app: a}}
	cmd := &cobra.Command{
		Use:   "get KEY...",
		Short: "Read items",
		Long: `Read items. On a terminal a value is quoted if the terminal would choke on it; a pipe or a file gets the exact
bytes of the one value. Values of several KEYs come as a table.

Writers that have not seen each other leave siblings: several values of one item. A terminal shows all of them, and
the command that replaces them by one. A pipe or a file gets none, and the exit code is 10, unless --siblings says
otherwise.

Exit code 5: an item was never written, is deleted, or has expired.`,
		Example: `  starling get greeting
  starling get cart:42 -r all --explain
  starling get photo > photo.jpg`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.check(args); err != nil {
				return err
			}
			keys, err := f.keys(args)
			if err != nil {
				return err
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				if len(keys) > 1 {
					return a.showResults(&f, keys, c.BatchGet(ctx, f.bucket, keys, opts...))
				}
				result, err := c.Get(ctx, f.bucket, keys[0], opts...)
				if err != nil {
					return err
				}
				err = a.showResult(&f, keys[0], result)
				if !errors.Is(err, client.ErrNotFound) {
					return err
				}
				if hint := a.sortedToo(ctx, c, f.bucket, keys[0]); hint != "" {
					err = fmt.Errorf("%w\n%s", err, hint)
				}
				return err
			})
		},
	}
	cmd.Flags().StringVar(&f.file, "file", "", "file to write the value to, byte for byte")
	cmd.Flags().StringVar(&f.siblings, "siblings", "",
		"of an item with siblings show: error (none), latest, all (default all, error where the one value is wanted)")
	f.item(cmd)
	f.read(cmd)
	f.trace(cmd)
	return cmd
}

func (f *getFlags) check(keys []string) error {
	if err := checkSiblings(f.siblings); err != nil {
		return err
	}
	switch {
	case f.file != "" && f.app.output != "":
		return misused("--file gets the bytes of the value alone: leave out -o")
	case f.file != "" && len(keys) > 1:
		return misused("--file gets one value: give one KEY")
	case f.explain && len(keys) > 1:
		return misused("--explain is about one KEY")
	}
	return nil
}

// exact reports whether the bytes of one value are wanted, for a program rather than for people.
func (f *getFlags) exact() bool {
	return f.file != "" || f.app.output == "" && !f.app.shown && !f.app.terminal(f.app.out)
}

// chosen are the versions to show, as --siblings says, and whether the item had one too many.
func (f *getFlags) chosen(versions []client.Version) (show []client.Version, tooMany bool) {
	if f.siblings == "" && f.exact() {
		return chosen(versions, siblingsError)
	}
	return chosen(versions, f.siblings)
}

// values counts the versions that are not tombstones.
func values(versions []client.Version) (n int) {
	for i := range versions {
		if !versions[i].Tombstone {
			n++
		}
	}
	return n
}

func (a *app) showResult(f *getFlags, key client.Key, r *client.Result) error {
	a.answer = r
	versions, tooMany := f.chosen(r.Versions)
	err := f.fault(key, r, tooMany)
	if a.output == outputJSON {
		if wrote := a.writeJSON(f.json(key, r, versions)); wrote != nil {
			return wrote
		}
		if err != nil {
			return &silentError{code: exitCode(err)}
		}
		a.remark(f, key, r, versions)
		return nil
	}
	beside := bufio.NewWriter(a.err) // what is not data
	if tooMany {
		showSiblings(beside, versions)
	}
	if err == nil {
		err = a.showVersions(f, versions)
	}
	switch {
	case a.output == outputRaw, f.exact():
		showExplain(beside, r.Explain)
	default:
		showExplain(a.stdout, r.Explain)
	}
	if err = errors.Join(beside.Flush(), err); err == nil {
		a.remark(f, key, r, versions)
	}
	return err
}

func (a *app) showVersions(f *getFlags, versions []client.Version) error {
	switch {
	case f.exact():
		return f.deliver(versions)
	case a.output == outputRaw:
		_, err := a.stdout.Write(valueLines(versions))
		return err
	case values(versions) > 1:
		showSiblings(a.stdout, versions)
	default:
		fmt.Fprintln(a.stdout, printable(latest(versions)[0].Value))
	}
	return nil
}

// remark says on stderr what else there is to know about what was shown.
func (a *app) remark(f *getFlags, key client.Key, r *client.Result, versions []client.Version) {
	if n := values(r.Versions); n > 1 && f.siblings == "" {
		a.note("%d siblings: writers that had not seen each other. To replace them by one value:\n  %s", n, f.resolution(key, r.Context))
	} else if at := latest(versions)[0].Expires; !at.IsZero() && a.output != outputJSON && a.output != outputRaw {
		a.note("It expires at %s.", rfc3339(at))
	}
}

// fault is what keeps an item from being shown as it was asked for.
func (f *getFlags) fault(key client.Key, r *client.Result, tooMany bool) error {
	switch {
	case !r.Found():
		return fmt.Errorf("get %s in bucket %s: %w", key, f.bucket, client.ErrNotFound)
	case tooMany:
		return fmt.Errorf("get %s in bucket %s: %w: --siblings latest or all shows them. To replace them by one value:\n  %s",
			key, f.bucket, client.ErrSiblings, f.resolution(key, r.Context))
	}
	return nil
}

func (f *getFlags) json(key client.Key, r *client.Result, versions []client.Version) jsonItem {
	item := newJSONItem(f.bucket, key, versions, r.Context, true)
	found := r.Found()
	item.Found, item.Answered, item.Fallbacks = &found, &r.Answered, &r.Fallbacks
	item.Explain = told(r.Explain)
	return item
}

// deliver writes the bytes of the one value where they are wanted; several that were asked for are a line each.
func (f *getFlags) deliver(versions []client.Version) error {
	value := latest(versions)[0].Value
	if values(versions) > 1 {
		value = valueLines(versions)
	}
	if f.file != "" {
		if err := writeFile(f.file, value, 0o666); err != nil {
			return fmt.Errorf("--file: %w", err)
		}
		return nil
	}
	_, err := f.app.stdout.Write(value)
	return err
}

// showResults prints several items: as a table, or what -o says. What is missing is reported below.
func (a *app) showResults(f *getFlags, keys []client.Key, outcomes []client.GetOutcome) error {
	l := listing{app: a, bucket: f.bucket, partition: true, values: true}
	l.begin()
	var faults []error
	for i, o := range outcomes {
		if o.Err != nil {
			faults = append(faults, o.Err)
			continue
		}
		versions, tooMany := f.chosen(o.Result.Versions)
		if fault := f.fault(keys[i], o.Result, tooMany); fault != nil {
			if a.output != outputJSON {
				faults = append(faults, fault)
				continue
			}
			faults = append(faults, &silentError{code: exitCode(fault)}) // the item says what is missing
		}
		if a.output == outputJSON {
			if err := a.writeJSON(f.json(keys[i], o.Result, versions)); err != nil {
				return err
			}
		} else if err := l.item(&client.Item{Key: keys[i], Versions: versions, Context: o.Result.Context}); err != nil {
			return err
		}
	}
	l.flush()
	if len(faults) == 0 {
		return nil
	}
	_ = a.stdout.Flush() // a failure stays, and shows when the command ends
	for _, fault := range faults[:len(faults)-1] {
		a.fail(fault)
	}
	return faults[len(faults)-1]
}

// showSiblings prints siblings as a table, which says when they expire if one of them does.
func showSiblings(w *bufio.Writer, siblings []client.Version) {
	header := []string{"#", "WRITTEN", "EXPIRES", "VALUE"}
	withExpiry := slices.ContainsFunc(siblings, func(v client.Version) bool { return !v.Expires.IsZero() })
	if !withExpiry {
		header = slices.Delete(header, 2, 3)
	}
	t := newTable(header...)
	for i, v := range siblings {
		cells := []any{i + 1, rfc3339(v.Time()), valueCell(v)}
		if withExpiry {
			cells = slices.Insert(cells, 2, any(cmp.Or(expiryText(v.Expires), "never")))
		}
		t.add(cells...)
	}
	t.write(w, nil)
}

func valueCell(v client.Version) string {
	if v.Tombstone {
		return "(deleted)"
	}
	return printable(v.Value)
}
