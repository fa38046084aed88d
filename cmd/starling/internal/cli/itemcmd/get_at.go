package itemcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// getAt implements get --at.
func (f *getFlags) getAt(cmd *cobra.Command, keys []client.Key) error {
	if len(keys) > 1 {
		return cmdenv.Usagef("--at requires exactly one KEY; to read many items, use starling export --at")
	}
	if f.Consistency != (cmdflag.Consistency{}) || f.explain || cmdflag.Changed(cmd, "session") {
		return cmdenv.Usagef("--at reads the archive, so it cannot be combined with --explain, --session or consistency flags")
	}
	at, err := cmdflag.ParseAt(f.env, f.at)
	if err != nil {
		return err
	}
	return f.env.WithClient(cmd.Context(), func(c *client.Client) error {
		progress, opts := archiveReadOptions(f.env)
		result, err := c.GetAt(cmd.Context(), f.bucket, keys[0], at, opts...)
		progress.Finish()
		if err != nil {
			return err
		}
		for _, n := range result.Notices {
			if n.Kind != "rounded" { // ParseAt has reported it
				f.env.Notef("%s", describeNotice(n))
			}
		}
		return f.showPast(keys[0], result)
	})
}

func (f *getFlags) showPast(key client.Key, r *client.PastResult) (err error) {
	versions, tooMany := f.selectVersions(r.Versions)
	what := fmt.Sprintf("get %s in bucket %s at %s", key, f.printableBucket(), render.FormatTimeSeconds(r.At))
	switch {
	case !r.Found():
		err = fmt.Errorf("%s: %w", what, client.ErrNotFound)
	case tooMany:
		err = fmt.Errorf("%s: %w; use --siblings latest or --siblings all to read the item", what, client.ErrSiblings)
	}
	if f.env.Output == cmdenv.JSON {
		r.Versions = versions
		if writeErr := render.EncodeJSON(f.env.Stdout, render.NewPastItem(f.bucket, key, r)); writeErr != nil || err == nil {
			return writeErr
		}
		return &cmdenv.SilentError{Code: cmdenv.ExitCode(err)}
	}
	if err != nil {
		return err
	}
	return showVersions(f.env, f, versions)
}

// archiveReadOptions returns the options of a read of the past, and the indicator of its progress.
func archiveReadOptions(env *cmdenv.Env) (*cmdenv.Progress, []client.CallOption) {
	const text = "reading the archive"
	progress := env.NewProgress(text, -1, false)
	opts := []client.CallOption{client.DecimalKeys(), client.ArchiveProgress(func(bytes int64) {
		progress.Update(bytes, 0, text+": "+humanize.Bytes(uint64(bytes)))
	})}
	if env.Timeout > 0 {
		opts = append(opts, client.Timeout(env.Timeout))
	}
	return progress, opts
}

func describeNotice(n client.HistoryNotice) string {
	when := "at " + render.FormatTimeSeconds(n.From)
	if n.To.After(n.From) {
		when = "from " + render.FormatTimeSeconds(n.From) + " to " + render.FormatTimeSeconds(n.To)
	}
	if n.Kind != "warning" {
		when = n.Kind + " " + when
	}
	return "Warning: " + humanize.Printable([]byte(when+": "+n.Message)) + "."
}
