package httpapi

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

// newPromise returns the headers of an attempt that promises.
func newPromise() []string {
	return append(newIdempotencyKey(), "Starling-Promise", strconv.FormatInt(time.Now().UnixMilli()+500, 10))
}

func TestPostForms(t *testing.T) {
	testWithTwoCallers(t, func(c, _ *apiCaller) {
		c.do("PUT merged", `{"conflict":"merge"}`).want(201)
		c.do("PUT counted", `{"conflict":"counter"}`).want(201)
		for _, path := range []string{"default/items/k", "merged/maps/m/f"} {
			c.do("POST "+path+"?method=PUT", "v", newPromise()...).want(200)
			c.do("GET "+path, "").wantValue("v")
			c.do("POST "+path+"?method=PUT&ignore_body=true", "-", newPromise()...).want(200)
			c.do("GET "+path, "").wantValue("")
			c.do("POST "+path+"?method=DELETE", "-").want(400)
			c.do("POST "+path+"?method=DELETE&ignore_body=false", "-").want(400)
			c.do("POST "+path+"?method=DELETE&ignore_body=true", strings.Repeat("-", 1025)).want(413)
			c.do("POST "+path+"?method=DELETE&ignore_body=true", strings.Repeat("-", 1025), "Transfer-Encoding", "chunked").want(413)
			c.do("GET "+path, "").want(200)
			c.do("POST "+path+"?method=DELETE&ignore_body=true", strings.Repeat("-", 1024), newPromise()...).want(200)
			c.do("GET "+path, "").want(404)
		}
		for _, collection := range []string{"query", "sets", "maps"} {
			c.do("POST merged/sets/s/e?method=PUT&ignore_body=true", "-", newPromise()...).want(200)
			c.do("GET merged/sets/s/e", "").wantValue("")
			c.do("POST merged/"+collection+"/s?method=DELETE&all&ignore_body=true", "-").want(200, "deleted=1")
		}
		c.do("POST counted/counters/n?delta=5", "").want(200)
		c.do("POST counted/counters/n?method=DELETE&ignore_body=true", "-", newPromise()...).want(200)
		c.do("PUT default/items/k", "v").want(200)
		c.do("POST default/touch/k?ttl=1h&ignore_body=true", "-", newPromise()...).want(200)

		for line, status := range map[string]int{
			"POST default/items/k":                                405,
			"POST default/items/k?method=GET":                     405,
			"POST default/items/k?method=delete":                  405,
			"POST default/items/k?method=PUT&method=DELETE":       405,
			"POST default?method=DELETE&confirm=default":          405,
			"POST default/query/k?method=PUT":                     405,
			"GET default/items/k?method=DELETE":                   400,
			"PUT default/items/k?method=DELETE":                   400,
			"DELETE default/items/k?ignore_body=true":             400,
			"POST default/touch/k?ttl=1h&method=POST":             400,
			"POST leases/leases/l?method=DELETE&token=1":          400,
			"POST counted/counters/n?method=PUT":                  400,
			"POST counted/counters/n?method=DELETE&delta=1":       400,
			"POST counted/counters/n?method=DELETE&method=DELETE": 400,
			"POST counted/counters/n?ignore_body=true":            400,
		} {
			c.do(line, "").want(status)
		}
		c.do("GET default/items/k", "").wantValue("v")
		c.do("GET counted/counters/n", "").want(200, "value=0")
		if got := c.do("OPTIONS default/items/k?method=PUT", "").want(204).Header.Get("Allow"); !strings.Contains(got, "POST") {
			c.Errorf("a POST form allows %q, want POST among them", got)
		}
	})
}

func TestInvalidPromise(t *testing.T) {
	testWithTwoCallers(t, func(c, _ *apiCaller) {
		for _, value := range []string{"0", "-1", "soon", ""} {
			c.do("PUT default/items/k", "v", append(newIdempotencyKey(), "Starling-Promise", value)...).want(400)
		}
		withoutKey := newPromise()[2:]
		for _, line := range []string{"PUT default/items/k", "DELETE default/items/k", "POST default/touch/k?ttl=1h"} {
			c.do(line, "", withoutKey...).want(400, "reason=INVALID_ARGUMENT")
		}
		for op, value := range map[string]string{"put": `,"value":"v"`, "delete": ""} {
			withID := fmt.Sprintf(`{"partition_key":"a","request_id":%q%s}`, newUUIDv7(time.Now()), value)
			c.do("POST default/batch/"+op, `{"items":[`+withID+`,{"partition_key":"b"`+value+`}]}`, withoutKey...).want(400)
			c.do("POST default/batch/"+op, `{"items":[`+withID+`]}`, withoutKey...).want(200, "failed=0")
		}
		c.do("DELETE default/query/k?all", "", withoutKey...).want(400)
		c.do("POST leases/leases/l", "", newPromise()...).want(400)
	})
}
