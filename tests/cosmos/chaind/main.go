// Command chaind is a small chain of the Cosmos SDK, with its usual commands. It knows nothing of twostep.
package main

import (
	"fmt"
	"os"
	"path/filepath"

	"cosmossdk.io/client/v2/autocli"
	"cosmossdk.io/depinject"
	"cosmossdk.io/log"
	cmtconfig "github.com/cometbft/cometbft/config"
	"github.com/cosmos/cosmos-sdk/client"
	"github.com/cosmos/cosmos-sdk/client/config"
	"github.com/cosmos/cosmos-sdk/client/keys"
	"github.com/cosmos/cosmos-sdk/client/rpc"
	"github.com/cosmos/cosmos-sdk/codec"
	codectypes "github.com/cosmos/cosmos-sdk/codec/types"
	"github.com/cosmos/cosmos-sdk/server"
	servercmd "github.com/cosmos/cosmos-sdk/server/cmd"
	"github.com/cosmos/cosmos-sdk/types/module"
	authcli "github.com/cosmos/cosmos-sdk/x/auth/client/cli"
	authtypes "github.com/cosmos/cosmos-sdk/x/auth/types"
	genutilcli "github.com/cosmos/cosmos-sdk/x/genutil/client/cli"
	"github.com/spf13/cobra"
)

// NewClient has a capital letter because the injector takes only exported functions.
func NewClient(cdc codec.Codec, registry codectypes.InterfaceRegistry, txs client.TxConfig, amino *codec.LegacyAmino) client.Context {
	return client.Context{}.WithCodec(cdc).WithInterfaceRegistry(registry).WithTxConfig(txs).WithLegacyAmino(amino).
		WithInput(os.Stdin).WithAccountRetriever(authtypes.AccountRetriever{}).WithHomeDir(home()).WithViper("")
}

func home() string {
	user, _ := os.UserHomeDir()
	return filepath.Join(user, ".chaind")
}

func main() {
	var commands autocli.AppOptions
	var basics module.BasicManager
	var caller client.Context
	must(depinject.Inject(depinject.Configs(wiring(log.NewNopLogger()), depinject.Provide(NewClient)), &commands, &basics, &caller))

	root := &cobra.Command{Use: "chaind", SilenceErrors: true, SilenceUsage: true}
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		cmd.SetOut(cmd.OutOrStdout())
		flagged, err := client.ReadPersistentCommandFlags(caller.WithCmdContext(cmd.Context()), cmd.Flags())
		if err != nil {
			return err
		}
		if flagged, err = config.ReadFromClientConfig(flagged); err != nil {
			return err
		}
		if err := client.SetCmdClientContextHandler(flagged, cmd); err != nil {
			return err
		}
		return server.InterceptConfigsPreRunHandler(cmd, "", nil, cmtconfig.DefaultConfig())
	}
	query := &cobra.Command{Use: "query", Aliases: []string{"q"}}
	query.AddCommand(authcli.QueryTxCmd(), authcli.QueryTxsByEventsCmd(), rpc.WaitTxCmd(), rpc.ValidatorCommand(),
		server.QueryBlockCmd(), server.QueryBlocksCmd(), server.QueryBlockResultsCmd())
	tx := &cobra.Command{Use: "tx"}
	tx.AddCommand(authcli.GetSignCommand(), authcli.GetSignBatchCommand(), authcli.GetBroadcastCommand())
	root.AddCommand(genutilcli.InitCmd(basics, home()), genutilcli.Commands(caller.TxConfig, basics, home()),
		keys.Commands(), server.StatusCommand(), query, tx, sendsCommand())
	server.AddCommands(root, home(), newApp, nil, func(*cobra.Command) {})
	must(commands.EnhanceRootCommand(root))
	if err := servercmd.Execute(root, "", home()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
