package console

import (
	"errors"
	"net"
	"net/http"
	"net/netip"
	"net/url"

	"github.com/starling-db/starling/client"
)

// formAction performs the action of a submitted form and returns the path to redirect to.
type formAction func(*http.Request) (to string, err error)

// errRemoteChangeForbidden rejects changes from remote browsers when the node does not enforce
// permissions.
var errRemoteChangeForbidden = errors.New("this node does not enforce permissions, so the console accepts changes only " +
	"from a browser on the same machine; " +
	"enable access control (see --certs and --auth) or use the command line")

// acceptsChangesFrom reports whether the console accepts form submissions from this browser. The
// user's permissions are checked separately, by the call that makes the change.
func (c *console) acceptsChangesFrom(r *http.Request) bool {
	if c.EnforcePermissions {
		return true
	}
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return false
	}
	addr, err := netip.ParseAddr(host)
	return err == nil && addr.Unmap().IsLoopback()
}

func (c *console) handleAction(w http.ResponseWriter, r *http.Request, do formAction) {
	if !c.acceptsChangesFrom(r) {
		c.render(w, r, http.StatusForbidden, pageLayout{
			Title: "Action not allowed", Body: errRemoteChangeForbidden.Error(),
		}, "problem")
		return
	}
	to, err := do(r)
	if err != nil {
		c.serveError(w, r, pageLayout{Title: "Action failed"}, err)
		return
	}
	http.Redirect(w, r, to, http.StatusSeeOther)
}

// formError describes an invalid form submission.
type formError string

// Error returns the message shown to the user.
func (e formError) Error() string { return string(e) }

// changeKinds lists the topology changes that the console can stage. Changes that discard the data
// of a lost node are available only on the command line.
var changeKinds = map[string]client.RingChangeKind{"join": client.AddNode, "leave": client.LeaveNode}

func (c *console) stageChange(r *http.Request) (string, error) {
	kind, node := changeKinds[r.PostFormValue("kind")], r.PostFormValue("node")
	if kind == 0 || node == "" {
		return "", formError("select an action (add or decommission) and enter a node name")
	}
	_, err := c.Cluster.StageChanges(r.Context(), client.Staging{
		Changes: []client.RingChange{{Kind: kind, Node: node}},
	})
	return "/changes", err
}

func (c *console) withdrawChanges(r *http.Request) (string, error) {
	_, err := c.Cluster.StageChanges(r.Context(), client.Staging{WithdrawAll: true})
	return "/changes", err
}

func (c *console) applyChanges(r *http.Request) (string, error) {
	plan := r.PostFormValue("plan")
	if plan == "" { // an empty ID would apply the staged changes without review
		return "", formError("missing plan ID: reload the Changes page and try again")
	}
	_, _, err := c.Cluster.ApplyChanges(r.Context(), plan)
	return "/changes", err
}

func (c *console) abortRebalance(r *http.Request) (string, error) {
	_, err := c.Cluster.AbortMove(r.Context())
	return "/changes", err
}

func (c *console) startRepair(r *http.Request) (string, error) {
	t, err := c.Cluster.StartRepair(r.Context(), client.RepairScope{Bucket: r.PostFormValue("bucket")})
	if err != nil {
		return "", err
	}
	return "/tasks/" + url.PathEscape(t.ID), nil
}

func (c *console) cancelTask(r *http.Request) (string, error) {
	id := r.PathValue("id")
	_, err := c.Cluster.CancelTask(r.Context(), id)
	return "/tasks/" + url.PathEscape(id), err
}
