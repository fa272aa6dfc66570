>> {"id":1,"jsonrpc":"2.0","method":"ledger_genesisAccounts","params":[]}
<< {"jsonrpc":"2.0","id":1,"result":[]}
