package bucketcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// NewIndexCommand returns the index command.
func NewIndexCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "index",
		Short:   "Create, list and drop secondary indexes",
		Long:    "Manage secondary indexes, which find items by the fields of their JSON values.",
		Example: "  starling index create users by-email /email\n  starling query users --index by-email ada@example.com",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return cmdenv.Usagef("index requires a subcommand: create, list or drop")
		},
	}
	cmd.AddCommand(indexCreateCommand(env), indexListCommand(env), indexDropCommand(env))
	return cmd
}

func indexCreateCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "create BUCKET INDEX FIELD...",
		Short: "Create an index and wait until it is built",
		Long: `Create an index, and report how many items it contains and skips. Each FIELD is a JSON pointer,
optionally followed by :string (the default), :number, :boolean or :base64. In a pointer, * selects
each element of an array. The build continues if you interrupt the command.`,
		Example: "  starling index create products by-price /category /price:number\n" +
			"  starling index create products by-tag '/tags/*'",
		Args: cobra.MinimumNArgs(3),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			indexes := c.Indexes(args[0])
			if _, err := indexes.Create(ctx, args[1], parseIndexFields(args[2:])); err != nil {
				return err
			}
			var last client.Index
			bar := env.NewProgress("building", 100, false)
			err := indexes.Wait(ctx, args[1], func(ix client.Index) {
				last = ix
				bar.Update(int64(100*ix.Progress), 0, "building")
			})
			if bar.Finish(); err != nil {
				return err
			}
			return showIndexes(env, last, last)
		}),
	}
}

func parseIndexFields(args []string) (fields []client.IndexField) {
	for _, arg := range args {
		f := client.IndexField{Pointer: arg}
		if i := strings.LastIndexByte(arg, ':'); i >= 0 {
			f = client.IndexField{Pointer: arg[:i], Type: client.IndexType(arg[i+1:])}
		}
		fields = append(fields, f)
	}
	return fields
}

func indexListCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "list BUCKET",
		Short: "List the indexes of a bucket",
		Long: `List a bucket's indexes, the progress of their builds, and how many items they contain and skip.
-o raw prints only the names.`,
		Example: "  starling index list users",
		Args:    cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			indexes, err := c.Indexes(args[0]).List(ctx)
			if err != nil {
				return err
			}
			return showIndexes(env, map[string]any{"indexes": indexes}, indexes...)
		}),
	}
}

func indexDropCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "drop BUCKET INDEX",
		Short:   "Delete an index",
		Long:    "Delete an index and stop its build. The bucket's items are unaffected.",
		Example: "  starling index drop users by-email",
		Args:    cobra.ExactArgs(2),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			if err := c.Indexes(args[0]).Drop(ctx, args[1]); err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(map[string]string{"dropped": args[1]})
			}
			env.Notef("Dropped index %s.", args[1])
			return nil
		}),
	}
}

// showIndexes prints indexes as a table, or only their names with -o raw. With -o json, it ignores
// indexes and encodes the value asJSON, so that the caller chooses the shape of the output.
func showIndexes(env *cmdenv.Env, asJSON any, indexes ...client.Index) error {
	switch env.Output {
	case cmdenv.JSON:
		return env.WriteJSON(asJSON)
	case cmdenv.Raw:
		for _, ix := range indexes {
			fmt.Fprintln(env.Stdout, ix.Name)
		}
		return nil
	}
	t := render.NewTable("NAME", "FIELDS", "STATE", "INDEXED", "SKIPPED")
	for _, ix := range indexes {
		var fields []string
		for _, f := range ix.Fields {
			fields = append(fields, humanize.Printable([]byte(f.Pointer))+":"+string(f.Type))
		}
		state := "ready"
		switch {
		case len(ix.Building) > 0:
			state = fmt.Sprintf("building (%d%%)", int(100*ix.Progress))
		case !ix.Ready: // only the definition is known
			state = "unknown"
		}
		if len(ix.Missing) > 0 {
			state += "; no response from " + strings.Join(ix.Missing, ", ")
		}
		indexed, skipped := describeIndexCounts(ix.Counts)
		t.Add(ix.Name, strings.Join(fields, " "), state, indexed, skipped)
	}
	t.Write(env.Stdout, nil)
	for _, ix := range indexes {
		if ix.Legacy && ix.Counts != nil && ix.Counts.Skipped > 0 {
			env.Notef("Index %s keeps the rules of release 0.3, which skip array elements and numbers such as .5. "+
				"To include them, create a new index.", ix.Name)
		}
	}
	return nil
}

func describeIndexCounts(c *client.IndexCounts) (indexed, skipped string) {
	if c == nil {
		return "-", "-"
	}
	var reasons []string
	add := func(n int64, reason string) {
		if n > 0 {
			reasons = append(reasons, reason+": "+fmt.Sprint(n))
		}
	}
	add(c.NotJSON, "not JSON")
	add(c.MissingField, "missing field")
	add(c.WrongType, "wrong type")
	add(c.TooLarge, "too large")
	add(c.TooManyElements, "too many elements")
	skipped = fmt.Sprint(c.Skipped)
	if len(reasons) > 0 {
		skipped += " (" + strings.Join(reasons, ", ") + ")"
	}
	return fmt.Sprint(c.Indexed), skipped
}
