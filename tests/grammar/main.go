// Command grammar lets CometBFT's checker judge the calls that an application got in one run: grammar FILE.
//
// The file has the name of a request in each line. calls-0 is a clean start, and any other file a recovery.
// Only CometBFT 1.0 has the checker, so this is a module of its own. The grammar is that of ABCI 2.0.
package main

import (
	"log"
	"os"
	"path/filepath"
	"strings"

	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/cometbft/cometbft/test/e2e/pkg/grammar"
)

var requests = map[string]*abci.Request{
	"InitChain":          abci.ToInitChainRequest(&abci.InitChainRequest{}),
	"OfferSnapshot":      abci.ToOfferSnapshotRequest(&abci.OfferSnapshotRequest{}),
	"ApplySnapshotChunk": abci.ToApplySnapshotChunkRequest(&abci.ApplySnapshotChunkRequest{}),
	"PrepareProposal":    abci.ToPrepareProposalRequest(&abci.PrepareProposalRequest{}),
	"ProcessProposal":    abci.ToProcessProposalRequest(&abci.ProcessProposalRequest{}),
	"FinalizeBlock":      abci.ToFinalizeBlockRequest(&abci.FinalizeBlockRequest{}),
	"Commit":             abci.ToCommitRequest(),
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: grammar FILE")
	}
	text, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	var calls []*abci.Request
	for _, name := range strings.Fields(string(text)) {
		calls = append(calls, requests[name])
	}
	checker := grammar.NewGrammarChecker(grammar.DefaultConfig())
	if _, err := checker.Verify(calls, filepath.Base(os.Args[1]) == "calls-0"); err != nil {
		log.Fatal(err)
	}
}
