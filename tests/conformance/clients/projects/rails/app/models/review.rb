class Review < ActiveRecord::Base
  enum verdict: { reject: "reject", accept: "accept" }, _prefix: true
end
