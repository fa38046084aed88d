package cmdflag

import (
	"strconv"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// ParseReplicas parses a replication factor, or replicas per datacenter such as "eu=3,us=2".
func ParseReplicas(text string) (n int, datacenters client.Datacenters, err error) {
	if !strings.Contains(text, "=") {
		if n, err = strconv.Atoi(text); err != nil || n < 1 {
			return 0, nil, cmdenv.Usagef("invalid replication factor %q: must be a positive integer, such as 3", text)
		}
		return n, nil, nil
	}
	datacenters = make(client.Datacenters)
	for part := range strings.SplitSeq(text, ",") {
		sep := strings.LastIndex(part, "=")
		name := part[:max(sep, 0)]
		count, err := strconv.Atoi(part[sep+1:])
		switch _, duplicate := datacenters[name]; {
		case sep < 0 || err != nil || count < 1:
			return 0, nil, cmdenv.Usagef(
				"invalid replica count %q: use DATACENTER=N for each datacenter, such as eu=3,us=2", part)
		case duplicate:
			return 0, nil, cmdenv.Usagef("datacenter %q is listed twice", name)
		}
		datacenters[name] = count
		n += count
	}
	return n, datacenters, nil
}
