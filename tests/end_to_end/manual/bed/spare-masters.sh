# docs/setup/spare-masters.md. Three voters and a spare.
three_masters
bed add m4
example_credentials
printed m4 dead-voter-timeout
retry m1 'trireme status | grep "^m4 .* 120 s"'
