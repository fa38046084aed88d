package itemcmd

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/cmd/starling/internal/rows"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/internal/tools/txnjson"
)

func transactionCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "txn",
		SuggestFor: []string{"transaction", "transactions", "transact"},
		Short:      "Write or read several items in one transaction",
		Long:       "Write or read up to 100 items of linearizable buckets in one transaction.",
		Example: `  starling txn write transfer.json --token order-17
  starling txn get accounts.json`,
	}
	cmd.AddCommand(transactionWriteCommand(env), transactionGetCommand(env), transactionStatusCommand(env))
	return cmd
}

const transactionWriteHelp = `Apply all actions in a JSON file, or none. If FILE is -, read stdin.

  {"actions": [
    {"op": "add", "bucket": "accounts", "partition_key": "ann", "delta": -30, "if_at_least": 30},
    {"op": "put", "bucket": "orders", "partition_key": "ann", "sort_key": "17", "value": "paid"}
  ]}

op is put, add, touch, delete or check. An action can have ttl, fence and one condition: if_absent,
if_present, if_value, if_at_least, if_version or context. For binary keys and values, append _base64
to the field's name. If a condition is not met, the error names the action and the exit code is 7.`

func transactionWriteCommand(env *cmdenv.Env) *cobra.Command {
	var token string
	cmd := &cobra.Command{
		Use:     "write FILE",
		Short:   "Apply all actions in a JSON file, or none",
		Long:    transactionWriteHelp,
		Example: "  starling txn write transfer.json --token order-17",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			w, err := parseFile(env, args[0], txnjson.ParseWrite)
			switch {
			case err != nil:
				return err
			case !cmdflag.Changed(cmd, "token"):
			case token == "":
				return cmdenv.Usagef("--token must not be empty")
			case w.IdempotencyToken != "":
				return cmdenv.Usagef("--token cannot be combined with a token in the file")
			default:
				w.IdempotencyToken = token
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				commit, err := c.Transactions().WithToken(w.IdempotencyToken).Write(cmd.Context(), w.Actions)
				if err != nil {
					return err
				}
				return showCommit(env, txnjson.NewResult(commit, len(w.Actions), false))
			})
		},
	}
	cmd.Flags().StringVar(&token, "token", "",
		"idempotency token; for ten minutes after the commit, repeating the command has no effect")
	return cmd
}

func showCommit(env *cmdenv.Env, result txnjson.Result) error {
	if env.Output == cmdenv.JSON {
		return render.EncodeJSON(env.Stdout, result)
	}
	if result.Repeated {
		fmt.Fprint(env.Stdout, "already ")
	}
	fmt.Fprintln(env.Stdout, "committed")
	for _, n := range result.Numbers {
		env.FlushNotef("actions[%d] = %v", n.Action, n.Value)
	}
	return nil
}

func transactionGetCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "get FILE",
		Short: "Read the items in a JSON file as of one instant",
		Long: `Read the items in a JSON file as of one instant. If FILE is -, read stdin.

  {"items": [
    {"bucket": "accounts", "partition_key": "ann"},
    {"bucket": "orders", "partition_key": "ann", "sort_key": "17"}
  ]}

An absent item is not an error. With -o json, each item has a context for starling txn write.`,
		Example: "  starling txn get accounts.json -o json",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			refs, err := parseFile(env, args[0], txnjson.ParseGet)
			if err != nil {
				return err
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				stored, err := toStoredRefs(cmd.Context(), c, refs)
				if err != nil {
					return err
				}
				results, err := c.Transactions().Get(cmd.Context(), stored)
				if err != nil {
					return err
				}
				return showSnapshotRead(env, refs, results)
			})
		},
	}
}

func transactionStatusCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "status TOKEN",
		Short: "Report whether a transaction has committed",
		Long: `Report whether you have committed a transaction with this idempotency token in the last ten minutes.
If not, the exit code is 5. A delayed request can still commit afterward, so retry only with the
same token, which takes effect at most once.`,
		Example: "  starling txn status order-17",
		Args:    cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			committed, err := c.Transactions().WithToken(args[0]).Committed(ctx)
			if err != nil {
				return err
			}
			result := map[string]bool{"committed": committed}
			if committed {
				return showTransactionOutcome(env, result, "committed")
			}
			return errors.Join(showTransactionOutcome(env, result, "not committed"), &cmdenv.SilentError{Code: cmdenv.ExitNotFound})
		}),
	}
}

// parseFile parses a text file, or stdin if name is "-".
func parseFile[T any](env *cmdenv.Env, name string, parse func([]byte) (T, error)) (none T, _ error) {
	in, source := env.In, "stdin"
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return none, err
		}
		defer func() { _ = file.Close() }() // the file is only read
		in, source = file, name
	}
	text, err := rows.NewTextReader(in)
	if err != nil {
		return none, cmdenv.Usagef("%s: %w", source, err)
	}
	data, err := cmdenv.ReadValue(text, source)
	if err != nil {
		return none, err
	}
	parsed, err := parse(data)
	if err != nil {
		return none, cmdenv.Usagef("%s: %w", source, err)
	}
	return parsed, nil
}

func showTransactionOutcome(env *cmdenv.Env, result any, text string) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(result)
	}
	_, err := fmt.Fprintln(env.Stdout, text)
	return err
}

func showSnapshotRead(env *cmdenv.Env, refs []client.ItemRef, results []*client.Result) error {
	if env.Output == cmdenv.JSON {
		items := make([]render.Item, len(refs))
		for i, r := range results {
			items[i] = render.NewItem(refs[i].Bucket, refs[i].Key, r.Versions, r.Context, true)
			items[i].Found = new(r.Found())
		}
		return env.WriteJSON(map[string]any{"items": items})
	}
	table := render.NewTable("BUCKET", "PARTITION KEY", "SORT KEY", "FOUND", "VALUE")
	for i, ref := range refs {
		found, text := "no", ""
		if value, err := results[i].Value(); err == nil {
			found, text = "yes", humanize.Printable(value)
		}
		table.Add(humanize.Printable([]byte(ref.Bucket)), humanize.Printable(ref.Key.Partition),
			humanize.Printable(ref.Key.Sort), found, text)
	}
	table.Write(env.Stdout, nil)
	return nil
}
