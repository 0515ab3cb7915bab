// Applies each operation exactly once: go run replica.go http://127.0.0.1:26657 copy.jsonl
//
// One line of its file holds both the effect and the cursor, so it may be killed at any time. With a
// database, use one transaction, as replica.py does. TWOSTEP_TOKEN may hold the gateway's token.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"syscall"
	"time"
)

type Line struct {
	Cursor    string `json:"cursor"`
	Operation []byte `json:"operation_base64"`
	Error     string `json:"error,omitempty"`
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// follow applies what comes after last, until the connection ends.
func follow(gateway string, last *Line, file *os.File) error {
	// Lines of progress come every few seconds, so a longer silence is a dead connection.
	alive, hangUp := context.WithCancel(context.Background())
	silence := time.AfterFunc(30*time.Second, hangUp)
	defer hangUp()
	request := must(http.NewRequestWithContext(alive, "GET", gateway+"/order?progress=1&from="+last.Cursor, nil))
	request.Header.Set("Authorization", "Bearer "+os.Getenv("TWOSTEP_TOKEN"))
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if slices.Contains([]int{502, 503, 504}, answer.StatusCode) {
		return fmt.Errorf("%s", answer.Status)
	} else if answer.StatusCode != 200 {
		log.Fatal(string(must(io.ReadAll(answer.Body))))
	}
	for stream := json.NewDecoder(answer.Body); ; silence.Reset(30 * time.Second) {
		var line Line
		if err := stream.Decode(&line); err != nil {
			return err
		} else if line.Error != "" {
			return fmt.Errorf("%s", line.Error) // If it lasts, the next request gets it as a status.
		} else if line.Operation != nil {
			must(file.Write(append(must(json.Marshal(line)), '\n'))) // Your effect goes here.
		}
		*last = line
	}
}

func main() {
	file := must(os.OpenFile(os.Args[2], os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600))
	// A second copy waits here until the first one exits. Only then may it read the cursor.
	must(0, syscall.Flock(int(file.Fd()), syscall.LOCK_EX))
	applied, last := must(io.ReadAll(file)), Line{Cursor: "1"}
	// A line without its end was never applied.
	applied = applied[:bytes.LastIndexByte(applied, '\n')+1]
	must(0, file.Truncate(int64(len(applied))))
	for line := range bytes.Lines(applied) {
		must(0, json.Unmarshal(line, &last))
	}
	for ; ; time.Sleep(time.Second) {
		log.Print("trying again: ", follow(os.Args[1], &last, file))
	}
}
