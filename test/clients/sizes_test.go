//go:build unix

package clients

import (
	"fmt"
)

// The tokens of concurrent calls are joined. If a proxy refused the result, no later call could shorten it.
func testLongSession(s scenario) {
	const nginxHeaderBytes, numListedVersions = 8 << 10, 64
	longest := 0
	for _, a := range s.during(func() {
		s.concurrently(numListedVersions+16, "set", func(i int) fields {
			return fields{"key": newKey(fmt.Sprint(i), ""), "value": []byte("a"), "session": "s"}
		})
	}) {
		longest = max(longest, len("Starling-Session: \r\n")+len(a.Header.Get("Starling-Session")))
	}
	must(s.T, atLeast("bytes of the longest header", longest, 3000))
	must(s.T, atMost("bytes of the longest header", longest, nginxHeaderBytes))
}
