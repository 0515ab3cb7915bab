package main

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
)

// The judge of `chaos` gets the same cases. D is a millisecond in them.
func TestSmallHistoriesGetTheirVerdicts(t *testing.T) {
	var cases []struct {
		Name            string
		Legal           bool
		ClocksWrongFrom *int64 `json:"clocks_wrong_from_ns"`
		Calls           []Call
	}
	text, err := os.ReadFile("cases.json")
	if err == nil {
		err = json.Unmarshal(text, &cases)
	}
	if err != nil {
		t.Fatal(err)
	}
	if len(cases) == 0 {
		t.Fatal("cases.json has no case")
	}
	for _, one := range cases {
		verdict, _ := judge(Head{ClockError: 1e6, ClocksWrongFrom: one.ClocksWrongFrom}, one.Calls)
		if (verdict == porcupine.Ok) != one.Legal {
			t.Errorf("%s: %s", one.Name, verdict)
		}
	}
}

func TestIncompleteHistoriesAreRefused(t *testing.T) {
	head := `{"format": "twostep-users 1", "calls": 2}`
	for _, text := range []string{"", "twostep-history 1", head, head + "{}", head + "{}{"} {
		if _, _, err := read(strings.NewReader(text)); err == nil {
			t.Errorf("%q was read", text)
		}
	}
}
