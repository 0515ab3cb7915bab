// Command e2eapp serves the application of CometBFT's end-to-end tests: e2eapp ADDRESS.
//
// It keeps its state in the working folder, and changes four validators at every tenth height. Each
// start writes the names of its requests into a new file, calls-N.
package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/cometbft/cometbft/abci/server"
	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/cometbft/cometbft/test/e2e/app"
)

type recorder struct {
	abci.Application
	calls *os.File
}

func get[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func (r recorder) note(name string) abci.Application {
	get(fmt.Fprintln(r.calls, name))
	return r.Application
}

func (r recorder) InitChain(ctx context.Context, it *abci.RequestInitChain) (*abci.ResponseInitChain, error) {
	return r.note("InitChain").InitChain(ctx, it)
}

func (r recorder) OfferSnapshot(ctx context.Context, it *abci.RequestOfferSnapshot) (*abci.ResponseOfferSnapshot, error) {
	return r.note("OfferSnapshot").OfferSnapshot(ctx, it)
}

func (r recorder) ApplySnapshotChunk(ctx context.Context, it *abci.RequestApplySnapshotChunk) (*abci.ResponseApplySnapshotChunk, error) {
	return r.note("ApplySnapshotChunk").ApplySnapshotChunk(ctx, it)
}

func (r recorder) PrepareProposal(ctx context.Context, it *abci.RequestPrepareProposal) (*abci.ResponsePrepareProposal, error) {
	return r.note("PrepareProposal").PrepareProposal(ctx, it)
}

func (r recorder) ProcessProposal(ctx context.Context, it *abci.RequestProcessProposal) (*abci.ResponseProcessProposal, error) {
	return r.note("ProcessProposal").ProcessProposal(ctx, it)
}

func (r recorder) FinalizeBlock(ctx context.Context, it *abci.RequestFinalizeBlock) (*abci.ResponseFinalizeBlock, error) {
	return r.note("FinalizeBlock").FinalizeBlock(ctx, it)
}

func (r recorder) Commit(ctx context.Context, it *abci.RequestCommit) (*abci.ResponseCommit, error) {
	return r.note("Commit").Commit(ctx, it)
}

// updates lets two validators join, one change its power, and one leave.
func updates() map[string]map[string]uint8 {
	key := func(number int) string {
		return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{byte(number)}, 32))
	}
	all := map[string]map[string]uint8{"10": {key(2): 1, key(3): 1}}
	for step := 2; step < 100; step++ {
		all[fmt.Sprint(10*step)] = map[string]uint8{key(2 * step): 1, key(2*step + 1): 1, key(2*step - 1): 2, key(2*step - 2): 0}
	}
	return all
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: e2eapp tcp://127.0.0.1:26658")
	}
	config := app.DefaultConfig("e2e")
	config.SnapshotInterval, config.ValidatorUpdates, config.VoteExtensionsUpdateHeight = 20, updates(), -1
	if err := os.MkdirAll(config.Dir, 0o755); err != nil {
		log.Fatal(err)
	}
	calls := get(os.Create(fmt.Sprint("calls-", len(get(filepath.Glob("calls-*"))))))
	if err := server.NewSocketServer(os.Args[1], recorder{get(app.NewApplication(config)), calls}).Start(); err != nil {
		log.Fatal(err)
	}
	select {}
}
