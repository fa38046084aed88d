package servercmd

import (
	"net/http"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/console"
)

// NewConsole returns the web console of a node. It is the value of node.Options.Console.
func NewConsole(inside node.Inside) http.Handler {
	return console.New(console.Options{
		Cluster: client.Through(inside.Conn), IsEncrypted: inside.Private, User: inside.User,
		EnforcePermissions: inside.Rights, Hosts: inside.Hosts, ClusterName: inside.Cluster, Node: inside.Node,
	})
}
