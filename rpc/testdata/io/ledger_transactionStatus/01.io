>> {"id":1,"jsonrpc":"2.0","method":"ledger_transactionStatus","params":["0x5b75c3f1d2027a6fe15f5a8c1a5f264ce383b3ee587bcbd561ef8e347844650e"]}
<< {"jsonrpc":"2.0","id":1,"result":{"status":"included","blockHash":"0xaf41e4f3b54d121d2f782536e4465eb5404db255b9724a8d8fbeba876f5036d1"}}
