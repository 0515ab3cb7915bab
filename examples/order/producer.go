// Appends each line of the standard input once: go run producer.go http://127.0.0.1:26657
//
// An empty line, or 100 kB, ends a batch. TWOSTEP_TOKEN may hold the gateway's token.
// A second run appends the lines again. So does a retry after its client has used 250,000 later keys.
package main

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"time"
)

// A refusal covers only one request. An earlier attempt may have appended the batch.
const stopped = "the printed batches are appended, and the next one may be"

func appendBatch(gateway string, lines []byte) {
	// Each retry has the same key, so the cluster appends the batch once.
	key, client := rand.Text(), http.Client{Timeout: time.Minute}
	for until := time.Now().Add(5 * time.Minute); len(lines) > 0; time.Sleep(time.Second) {
		if time.Now().After(until) { // The cluster forgets old keys.
			log.Fatal(stopped, "; no attempt succeeded for five minutes")
		}
		request, err := http.NewRequest("POST", gateway+"/order/batch", bytes.NewReader(lines))
		if err != nil {
			log.Fatal(err)
		}
		request.Header.Set("Idempotency-Key", key)
		request.Header.Set("Authorization", "Bearer "+os.Getenv("TWOSTEP_TOKEN"))
		answer, err := client.Do(request)
		if err != nil {
			log.Print("trying again: ", err)
			continue
		}
		body, err := io.ReadAll(answer.Body)
		answer.Body.Close()
		if err != nil || slices.Contains([]int{408, 502, 503, 504}, answer.StatusCode) {
			log.Print("trying again: ", answer.Status)
			continue
		} else if answer.StatusCode != 200 {
			log.Fatal(stopped, "; its last attempt got: ", string(body))
		}
		fmt.Println(string(body))
		return
	}
}

func main() {
	input, lines := bufio.NewScanner(os.Stdin), new(bytes.Buffer)
	input.Buffer(nil, 1<<20)
	for first := true; input.Scan() && input.Err() == nil; first = false {
		operation := input.Bytes()
		if first && (bytes.HasPrefix(operation, []byte("\xff\xfe")) || bytes.HasPrefix(operation, []byte("\xfe\xff"))) {
			log.Fatal("the input is UTF-16; save it as UTF-8")
		} else if first {
			operation = bytes.TrimPrefix(operation, []byte("\ufeff"))
		}
		if len(operation) == 0 || lines.Len()+len(operation) > 100_000 {
			appendBatch(os.Args[1], lines.Bytes())
			lines = new(bytes.Buffer)
		}
		if len(operation) > 0 {
			// Bytes become Base64.
			json.NewEncoder(lines).Encode(map[string][]byte{"operation_base64": operation})
		}
	}
	appendBatch(os.Args[1], lines.Bytes())
	if input.Err() != nil {
		log.Fatal("only the printed batches are appended: ", input.Err())
	}
}
