package txnjson

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

const itemFields = `"bucket":"b","partition_key":"k"`

func singleActionJSON(rest string) string { return `{"actions":[{` + itemFields + `,` + rest + `}]}` }

func TestParseWrite(t *testing.T) {
	k, version := client.ItemRef{Bucket: "b", Key: client.Key{Partition: []byte("k")}}, client.Dot{HLC: 2, Actor: 1}
	for _, test := range []struct {
		text string
		want client.Action
	}{
		{`"op":"put","value":"","if_absent":true`, k.Put([]byte{}, client.IfAbsent())},
		{`"op":"put","value_base64":"/w==","ttl":"1d"`, k.Put([]byte{0xff}, client.TTL(24*time.Hour))},
		{`"op":"put","value":"\ufffd\ud83d\uDE00\\ud800"`, k.Put([]byte("\ufffd\U0001F600\\ud800"))},
		{`"op":"add","delta":9007199254740993,"if_at_least":0`, k.Add(9007199254740993, client.IfAtLeast(0))},
		{`"op":"add","delta":0,"ttl":"keep"`, k.Add(0, client.KeepTTL())},
		{`"op":"touch","ttl":"none","if_present":true`, k.Touch(client.NoTTL(), client.IfPresent())},
		{`"op":"delete","fence":"0000000000000010"`, k.Delete(client.WithFence(16))},
		{`"op":"delete","context":"none"`, k.Delete(client.IfAbsent())},
		{`"op":"check","if_value_base64":""`, k.Check(client.IfValue([]byte{}))},
		{`"op":"check","if_version":"0000000000000002-0000000000000001"`, k.Check(client.IfVersion(version))},
		{`"op":"check","if_version":"\"0000000000000002-0000000000000001\""`, k.Check(client.IfVersion(version))},
		{`"op":"check","if_version":"0000000000000002@0000000000000001"`, k.Check(client.IfVersion(version))},
	} {
		got, err := ParseWrite([]byte("\ufeff" + singleActionJSON(test.text) + "\r\n"))
		if err != nil || !reflect.DeepEqual(got.Actions, []client.Action{test.want}) {
			t.Errorf("%s: got %+v, %v; want %+v", test.text, got, err, test.want)
		}
	}
}

var invalidWrites = [][2]string{
	{``, "unexpected end"},
	{`[]`, "expected an object"},
	{`{}`, "1 to 100"},
	{`{"actions":null}`, "expected a list"},
	{`{"actions":[],"actions":[]}`, "duplicate field"},
	{`{"actions":[{"op":"delete","partition_key":"k"}]}`, "actions[0]: bucket is required"},
	{`{"actions":[{"op":"delete","bucket":"b"}]}`, "partition_key is required"},
	{`{"token":"",` + singleActionJSON(`"op":"delete"`)[1:], "token must not be empty"},
	{singleActionJSON(`"op":"delete"`) + "{}", "after the object"},
	{singleActionJSON(`"op":"delete",`), "invalid character"},
	{singleActionJSON(`"OP":"delete"`), `unknown field "OP"`},
	{singleActionJSON(`"op":"check","\u006fp":"delete"`), `duplicate field "op"`},
	{singleActionJSON(`"op":"get"`), "op must be"},
	{singleActionJSON(`"op":"put"`), "value is required"},
	{singleActionJSON(`"op":"put","value":{}`), "must be a string"},
	{singleActionJSON(`"op":"put","value":"\ud800x"`), "unpaired surrogate"},
	{singleActionJSON(`"op":"put","value":"` + "\xff" + `"`), "must be UTF-8"},
	{singleActionJSON(`"op":"put","value":"","value_base64":""`), "cannot be combined"},
	{singleActionJSON(`"op":"put","value_base64":[1]`), "base64 string"},
	{singleActionJSON(`"op":"add","delta":1.5`), "64-bit integer"},
	{singleActionJSON(`"op":"touch","ttl":"0s"`), "ttl must be"},
	{singleActionJSON(`"op":"check"`), "requires a condition"},
	{singleActionJSON(`"op":"delete","delta":1`), "not allowed"},
	{singleActionJSON(`"op":"delete","ttl":"1s"`), "ttl is allowed only"},
	{singleActionJSON(`"op":"delete","if_value":null`), "must be a string"},
	{singleActionJSON(`"op":"delete","if_absent":false`), "must be true"},
	{singleActionJSON(`"op":"delete","context":""`), "context must be"},
	{singleActionJSON(`"op":"delete","if_version":"1"`), "if_version must be"},
	{singleActionJSON(`"op":"delete","if_version":"\""`), "if_version must be"},
	{singleActionJSON(`"op":"delete","if_version":"\"0000000000000002-0000000000000001"`), "if_version must be"},
	{singleActionJSON(`"op":"delete","if_version":"W/\"0000000000000002-0000000000000001\""`), "if_version must be"},
	{singleActionJSON(`"op":"delete","fence":"0000000000000000"`), "fence must be"},
	{singleActionJSON(`"op":"delete","if_present":true,"if_value":"v"`), "only one condition"},
}

func TestParseWriteRejectsInvalidInput(t *testing.T) {
	for _, test := range invalidWrites {
		if _, err := ParseWrite([]byte(test[0])); !strings.Contains(fmt.Sprint(err), test[1]) {
			t.Errorf("%s: got %v, want %q", test[0], err, test[1])
		}
	}
}

func TestParseWriteReportsTruncation(t *testing.T) {
	text := singleActionJSON(`"op":"add", "delta":-12,"if_present":true`)
	for n := range len(text) {
		if _, err := ParseWrite([]byte(text[:n])); fmt.Sprint(err) != "unexpected end of input" {
			t.Errorf("%s: got %v", text[:n], err)
		}
	}
}

func TestParseGetLimits(t *testing.T) {
	for n, valid := range map[int]bool{0: false, 1: true, 100: true, 101: false} {
		list := strings.TrimSuffix(strings.Repeat("{"+itemFields+"},", n), ",")
		if got, err := ParseGet([]byte(`{"items":[` + list + `]}`)); (err == nil) != valid || valid && len(got) != n {
			t.Errorf("%d items: parsed %d, error %v", n, len(got), err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(singleActionJSON(`"op":"delete"`)))
	f.Add([]byte(`{"items":[{` + itemFields + `}]}`))
	for _, test := range invalidWrites {
		f.Add([]byte(test[0]))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		_, writeErr := ParseWrite(data)
		_, getErr := ParseGet(data)
		if (writeErr == nil || getErr == nil) && !json.Valid(bytes.TrimPrefix(data, []byte("\ufeff"))) {
			t.Errorf("accepted invalid JSON: %q", data)
		}
	})
}
