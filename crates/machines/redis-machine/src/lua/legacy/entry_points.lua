return {
  environment = environment,
  register = protected(register),
  evaluate = protected(evaluate),
  call = protected(call_function),
  protocol = function() return protocol end,
}
