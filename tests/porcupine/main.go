// Command porcupine judges a history of `twostep chaos --users-history` with a checker that nobody
// here wrote. It ends with status 0 only if the history is linearizable.
//
//	go run . [-falsify] FILE
//
// With -falsify, Porcupine must also reject each falsified copy of the history.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"

	"github.com/anishathalye/porcupine"
)

const format = "twostep-users 1"

// Head is the first line of a history. All times are nanoseconds.
type Head struct {
	Format          string `json:"format"`
	ClockError      int64  `json:"clock_error_ns"`
	ClocksWrongFrom *int64 `json:"clocks_wrong_from_ns"`
	Calls           int    `json:"calls"`
}

// Call is any other line. See tools/src/chaos/users/history.rs.
type Call struct {
	Key      string `json:"key"`
	Op       string `json:"op"`
	Value    int64  `json:"value"`
	TTLms    int64  `json:"ttl_ms"`
	Invoked  int64  `json:"invoked_ns"`
	Answered *int64 `json:"answered_ns"`
	Result   *int64 `json:"result"`
}

func main() {
	falsify := flag.Bool("falsify", false, "also demand that falsified copies are rejected")
	flag.Parse()
	if flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, "usage: porcupine [-falsify] FILE")
		os.Exit(2)
	}
	if err := run(flag.Arg(0), *falsify); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", flag.Arg(0), err)
		os.Exit(1)
	}
}

func run(path string, falsify bool) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	head, calls, err := read(file)
	if err != nil {
		return err
	}
	if verdict, key := judge(head, calls); verdict != porcupine.Ok {
		return fmt.Errorf("Porcupine says %s for %s", verdict, key)
	}
	fmt.Printf("Porcupine accepts all %d calls\n", len(calls))
	if !falsify {
		return nil
	}
	for _, lie := range lies {
		falsified := lie.tell(calls)
		if falsified == nil {
			return fmt.Errorf("no call lends itself to this lie: %s", lie.name)
		}
		if verdict, _ := judge(head, falsified); verdict != porcupine.Illegal {
			return fmt.Errorf("Porcupine says %s although %s", verdict, lie.name)
		}
		fmt.Printf("Porcupine rejects a copy in which %s\n", lie.name)
	}
	return nil
}

func read(file io.Reader) (head Head, calls []Call, err error) {
	lines := json.NewDecoder(file)
	if err := lines.Decode(&head); err != nil || head.Format != format {
		return head, nil, fmt.Errorf("line 1: expected a head with the format %q", format)
	}
	for {
		var call Call
		if err := lines.Decode(&call); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return head, nil, fmt.Errorf("line %d: %w", len(calls)+2, err)
		}
		calls = append(calls, call)
	}
	if len(calls) != head.Calls || len(calls) == 0 {
		err = fmt.Errorf("found %d calls; expected %d, and at least one", len(calls), head.Calls)
	}
	return head, calls, err
}
