// Command rpcload sends transactions through the RPC of CometBFT, and prints one line of JSON.
//
// With -lone it times broadcast_tx_commit, one at a time. Otherwise each sender sends by
// broadcast_tx_sync, and the clock runs until the mempool is empty. The transactions are those of
// kvstore, or come from a file of `chaind sends`.
package main

import (
	"context"
	"encoding/hex"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	rpchttp "github.com/cometbft/cometbft/rpc/client/http"
)

var (
	url     = flag.String("url", "http://127.0.0.1:26657", "the node or gateway")
	file    = flag.String("file", "", "a line of transactions for each sender")
	senders = flag.Int("senders", 64, "how many send at once")
	skip    = flag.Int("skip", 0, "how many senders to leave out")
	first   = flag.Int("first", 0, "the first transaction of each sender")
	count   = flag.Int("count", 100, "how many transactions each sends")
	lone    = flag.Bool("lone", false, "wait for each commit")
)

func get[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func transactions() [][][]byte {
	all := make([][][]byte, *senders)
	var lines []string
	if *file != "" {
		lines = strings.Split(string(get(os.ReadFile(*file))), "\n")
	}
	for sender := range all {
		for place := *first; place < *first+*count; place++ {
			tx := fmt.Appendf(nil, "%d-%d=%0240d", *skip+sender, place, place)
			if lines != nil {
				tx = get(hex.DecodeString(strings.Fields(lines[*skip+sender])[1+place]))
			}
			all[sender] = append(all[sender], tx)
		}
	}
	return all
}

func main() {
	flag.Parse()
	pool := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: *senders}, Timeout: time.Minute}
	ctx, node, all := context.Background(), get(rpchttp.NewWithClient(*url, "/websocket", pool)), transactions()
	if *lone {
		var times []time.Duration
		for _, tx := range slices.Concat(all...) {
			begun := time.Now()
			if done := get(node.BroadcastTxCommit(ctx, tx)); done.CheckTx.Code != 0 || done.TxResult.Code != 0 {
				log.Fatal(done)
			}
			times = append(times, time.Since(begun))
		}
		slices.Sort(times)
		fmt.Printf("{\"p50_ms\": %.2f}\n", times[len(times)/2].Seconds()*1000)
		return
	}
	before, begun := get(node.Status(ctx)).SyncInfo.LatestBlockHeight, time.Now()
	var running sync.WaitGroup
	for _, txs := range all {
		running.Add(1)
		go func() {
			defer running.Done()
			for _, tx := range txs {
				checked, err := node.BroadcastTxSync(ctx, tx)
				for ; err != nil && strings.Contains(err.Error(), "mempool is"); checked, err = node.BroadcastTxSync(ctx, tx) {
					time.Sleep(20 * time.Millisecond)
				}
				if get(checked, err).Code != 0 {
					log.Fatal(checked.Log)
				}
			}
		}()
	}
	running.Wait()
	for get(node.NumUnconfirmedTxs(ctx)).Total > 0 {
		time.Sleep(5 * time.Millisecond)
	}
	took, last, sent := time.Since(begun), get(node.Status(ctx)).SyncInfo.LatestBlockHeight, *senders**count
	executed := 0
	for height := before + 1; executed < sent; height++ {
		for get(node.Status(ctx)).SyncInfo.LatestBlockHeight < height && height > last {
			if time.Since(begun) > took+10*time.Second {
				log.Fatalf("the blocks have %d of %d transactions", executed, sent)
			}
		}
		executed += get(node.BlockchainInfo(ctx, height, height)).BlockMetas[0].NumTxs
	}
	fmt.Printf("{\"txs_per_s\": %.0f, \"blocks\": %d}\n", float64(sent)/took.Seconds(), last-before)
}
