package main

import (
	"context"
	"io"
	"os"

	"cosmossdk.io/core/appconfig"
	"cosmossdk.io/depinject"
	"cosmossdk.io/log"
	_ "cosmossdk.io/x/upgrade"
	upgradekeeper "cosmossdk.io/x/upgrade/keeper"
	upgradetypes "cosmossdk.io/x/upgrade/types"
	dbm "github.com/cosmos/cosmos-db"
	"github.com/cosmos/cosmos-sdk/baseapp"
	"github.com/cosmos/cosmos-sdk/runtime"
	"github.com/cosmos/cosmos-sdk/server"
	servertypes "github.com/cosmos/cosmos-sdk/server/types"
	sdk "github.com/cosmos/cosmos-sdk/types"
	"github.com/cosmos/cosmos-sdk/types/module"
	_ "github.com/cosmos/cosmos-sdk/x/auth"
	_ "github.com/cosmos/cosmos-sdk/x/auth/tx/config"
	authtypes "github.com/cosmos/cosmos-sdk/x/auth/types"
	_ "github.com/cosmos/cosmos-sdk/x/bank"
	bankkeeper "github.com/cosmos/cosmos-sdk/x/bank/keeper"
	_ "github.com/cosmos/cosmos-sdk/x/consensus"
	_ "github.com/cosmos/cosmos-sdk/x/distribution"
	"github.com/cosmos/cosmos-sdk/x/genutil"
	genutiltypes "github.com/cosmos/cosmos-sdk/x/genutil/types"
	_ "github.com/cosmos/cosmos-sdk/x/gov"
	_ "github.com/cosmos/cosmos-sdk/x/slashing"
	_ "github.com/cosmos/cosmos-sdk/x/staking"
)

const modules = `
modules:
  - name: runtime
    config:
      "@type": cosmos.app.runtime.v1alpha1.Module
      app_name: chaind
      pre_blockers: [upgrade, auth]
      begin_blockers: [distribution, slashing, staking]
      end_blockers: [bank, gov, staking]
      init_genesis: [auth, bank, distribution, staking, slashing, gov, genutil, upgrade]
      override_store_keys: [{module_name: auth, kv_store_key: acc}]
  - name: auth
    config:
      "@type": cosmos.auth.module.v1.Module
      bech32_prefix: cosmos
      module_account_permissions:
        - {account: fee_collector}
        - {account: distribution}
        - {account: gov, permissions: [burner]}
        - {account: bonded_tokens_pool, permissions: [burner, staking]}
        - {account: not_bonded_tokens_pool, permissions: [burner, staking]}
  - {name: bank, config: {"@type": cosmos.bank.module.v1.Module}}
  - {name: staking, config: {"@type": cosmos.staking.module.v1.Module}}
  - {name: slashing, config: {"@type": cosmos.slashing.module.v1.Module}}
  - {name: distribution, config: {"@type": cosmos.distribution.module.v1.Module}}
  - {name: gov, config: {"@type": cosmos.gov.module.v1.Module}}
  - {name: genutil, config: {"@type": cosmos.genutil.module.v1.Module}}
  - {name: upgrade, config: {"@type": cosmos.upgrade.module.v1.Module}}
  - {name: consensus, config: {"@type": cosmos.consensus.module.v1.Module}}
  - {name: tx, config: {"@type": cosmos.tx.config.v1.Config}}
`

func wiring(supplied ...any) depinject.Config {
	basics := map[string]module.AppModuleBasic{
		genutiltypes.ModuleName: genutil.NewAppModuleBasic(genutiltypes.DefaultMessageValidator),
	}
	return depinject.Configs(appconfig.LoadYAML([]byte(modules)), depinject.Supply(append(supplied, basics)...))
}

// newApp knows the upgrade that the variable UPGRADE names, and has the bug that BUG names: a transfer of
// 13stake goes to another account. So one program stands for several releases. OPTIMISTIC turns optimistic
// execution on.
func newApp(logger log.Logger, db dbm.DB, trace io.Writer, options servertypes.AppOptions) servertypes.Application {
	var builder *runtime.AppBuilder
	var upgrades *upgradekeeper.Keeper
	var bank bankkeeper.BaseKeeper
	must(depinject.Inject(wiring(logger, options), &builder, &upgrades, &bank))
	chosen := server.DefaultBaseappOptions(options)
	if os.Getenv("OPTIMISTIC") != "" {
		chosen = append(chosen, baseapp.SetOptimisticExecution())
	}
	app := builder.Build(db, trace, chosen...)
	if bug := os.Getenv("BUG"); bug != "" {
		bank.AppendSendRestriction(func(_ context.Context, _, to sdk.AccAddress, coins sdk.Coins) (sdk.AccAddress, error) {
			if coins.String() == "13stake" {
				return authtypes.NewModuleAddress(bug), nil
			}
			return to, nil
		})
	}
	if name := os.Getenv("UPGRADE"); name != "" {
		upgrades.SetUpgradeHandler(name, func(_ context.Context, _ upgradetypes.Plan, from module.VersionMap) (module.VersionMap, error) {
			return from, nil
		})
	}
	must(app.Load(true))
	return app
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
